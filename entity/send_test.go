package entity_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// appender declares a method that appends its request to a list, and returns the list.
func appender() (entity.Method[[]int, int, []int], func(*node.Node)) {
	m := entity.NewMethod[int, []int](entity.New[[]int]("list", entity.InMemory()), "Append")
	return m, func(n *node.Node) {
		m.Handle(entity.NewHost(n), func(_ *entity.Context, list *[]int, i *int) (*[]int, error) {
			*list = append(*list, *i)
			return list, nil
		})
	}
}

// delayEven is a server interceptor that makes a call likely to be overtaken by the next one.
func delayEven(ctx context.Context, _ *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
	if i, ok := req.(*int); ok && *i%2 == 0 {
		<-time.After(time.Millisecond)
	}
	return next(ctx, req)
}

// wantOrder sends count numbers to a list, and checks with a Call that all are there in order.
func wantOrder(t *testing.T, m entity.Method[[]int, int, []int], c rpc.Caller, key string, count int) {
	t.Helper()
	for i := range count {
		if err := m.Notify(t.Context(), c, key, &i); err != nil {
			t.Error(err)
		}
	}
	if list, err := m.Call(t.Context(), c, key, &count); err != nil || len(*list) != count+1 || !slices.IsSorted(*list) {
		t.Errorf("%s: got %v, %v; want 0 to %d in order", key, list, err, count)
	}
}

func TestOneWayCallsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	m, serve := appender()
	cfg := newHarness(t).simulation(2)
	cfg.Setup = func(_ int, n *node.Node) { serve(n) }
	cfg.Node = func(_ int, cfg *node.Config) { cfg.Interceptors.Server = []rpc.ServerInterceptor{delayEven} }
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		for i := range 6 { // both nodes own some of the keys
			wantOrder(t, m, c.Node(0), fmt.Sprint("node", i), 20)
			client, err := c.Client(t.Context(), 0) // a new client does not know the owner yet
			if err != nil {
				t.Fatal(err)
			}
			wantOrder(t, m, client, fmt.Sprint("client", i), 20)
		}
	})
}

// Sends that wait at the new owner for their entity to arrive keep their order.
func TestOneWayCallsKeepTheirOrderAtTheGate(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	var order []int
	h.actions["slow"] = func(*entity.Context, *node.Node, *Account) (string, error) {
		<-time.After(2 * time.Second)
		return "", nil
	}
	for i := range 30 {
		h.actions[fmt.Sprint(i)] = func(*entity.Context, *node.Node, *Account) (string, error) { order = append(order, i); return "", nil }
	}
	testsim.Test(t, h.simulation(3), func(t *testing.T, c *sim.Cluster) {
		key := h.fundedKeys(t, c.Node(2), 1)[0]
		if err := h.do.Notify(t.Context(), c.Node(2), key, new("slow")); err != nil {
			t.Fatal(err)
		}
		stopped, leaver := make(chan error), c.Node(2).Name()
		go func() { stopped <- c.Stop(2) }()
		time.Sleep(time.Second)
		sender := c.Node(0)
		if ownedBy(sender, key) {
			sender = c.Node(1)
		}
		if _, owner := sender.TableOf("account").Lookup(key); owner == leaver {
			t.Fatal("the key has not begun to move")
		}
		for i := range 30 {
			if err := h.do.Notify(t.Context(), sender, key, new(fmt.Sprint(i))); err != nil {
				t.Error(err)
			}
		}
		h.wantBalance(t, sender, key, 5)
		if len(order) != 30 || !slices.IsSorted(order) {
			t.Errorf("got %v; want 0 to 29 in order", order)
		}
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
}

func TestNotificationsKeepTheirOrder(t *testing.T) {
	h := newHarness(t)
	m, serve := appender()
	h.extra = serve
	n := h.start("a")
	conn, err := net.Dial("tcp", n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	messages, _ := rpc.Encode(nil, []any{2, "list.Append", 0}) // malformed params
	for i := range 200 {
		messages, _ = rpc.Encode(messages, []any{2, "list.Append", []any{i, map[string]string{"key": "x"}}})
	}
	messages, _ = rpc.Encode(messages, []any{0, 1, "list.Append", []any{200, map[string]string{"key": "x"}}})
	if _, err := conn.Write(messages); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Read(make([]byte, 1)); err != nil { // the reply to the request
		t.Fatal(err)
	}
	if list, err := m.Call(t.Context(), n, "x", new(201)); err != nil || len(*list) != 202 || !slices.IsSorted(*list) {
		t.Errorf("got %v, %v; want 0 to 201 in order", list, err)
	}
	testkit.Eventually(t, timeout, "the malformed notification is counted", func() bool { return dropped(n) == 1 })
}

func dropped(nodes ...*node.Node) (total int) {
	for _, n := range nodes {
		total += int(n.Stats()["one_way_dropped"])
	}
	return total
}

// Each Send is either executed or counted as dropped.
func TestDroppedSendsAreCounted(t *testing.T) {
	t.Parallel()
	refuse := func(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
		if info.Method == "account.Do" {
			return nil, rpc.Errorf(rpc.PermissionDenied, "refused by an interceptor")
		}
		return next(ctx, req)
	}
	for name, tc := range map[string]struct {
		reason string
		kind   []entity.Option
		config func(*node.Config)
		local  bool // the reason applies to local calls too
		leave  bool // the owner leaves during the burst
	}{
		"full mailbox": {reason: "calls wait for account", kind: []entity.Option{entity.Mailbox(10)}, local: true},
		"deadline":     {reason: "deadline", local: true},
		"interceptor":  {reason: "refused by an interceptor", config: func(c *node.Config) { c.Interceptors.Server = []rpc.ServerInterceptor{refuse} }, local: true},
		"transport":    {reason: "too many calls", config: func(c *node.Config) { c.Limits.Transport.MaxCalls = 10 }},
		"move":         {leave: true},
	} {
		for from := range 2 {
			if from == 0 && !tc.local {
				continue
			}
			t.Run(fmt.Sprint(name, " from ", from), func(t *testing.T) {
				h := newHarness(t, tc.kind...)
				var executed atomic.Int64
				h.actions["work"] = func(*entity.Context, *node.Node, *Account) (string, error) {
					executed.Add(1)
					<-time.After(200 * time.Millisecond)
					return "", rpc.Errorf(rpc.Internal, "an error of the handler is no drop")
				}
				cfg := h.simulation(2)
				if tc.config != nil {
					cfg.Node = func(_ int, cfg *node.Config) { tc.config(cfg) }
				}
				testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
					owner, other, key := c.Node(0), c.Node(1), h.fundedKeys(t, c.Node(0), 1)[0]
					for range 100 {
						if err := h.do.Notify(t.Context(), c.Node(from), key, new("work")); err != nil {
							t.Fatal(err)
						}
					}
					if tc.leave {
						_ = c.Stop(0)
					}
					time.Sleep(6 * time.Second)
					if got := dropped(owner, other); got == 0 || got+int(executed.Load()) != 100 {
						t.Errorf("of 100 calls, %d were executed and %d dropped", executed.Load(), got)
					}
					if !slices.ContainsFunc(strings.Split(h.log.String(), "\n"), func(line string) bool {
						return strings.Contains(line, "dropped a one-way call") && strings.Contains(line, "account.Do") && strings.Contains(line, tc.reason)
					}) {
						t.Errorf("the log does not say %q:\n%s", tc.reason, h.log.String())
					}
				})
			})
		}
	}
}

// A Send that arrives after its key has moved on is refused by the previous owner.
func TestOneWayCallToPreviousOwnerIsCounted(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	testsim.Test(t, h.simulation(3), func(t *testing.T, c *sim.Cluster) {
		key := h.fundedKeys(t, c.Node(0), 1)[0]
		h.wantBalance(t, c.Node(1), key, 5)
		c.OneWay(1, 0).Latency(sim.Constant(300 * time.Millisecond))
		if err := h.add.Notify(t.Context(), c.Node(1), key, new(1)); err != nil {
			t.Fatal(err)
		}
		c.Node(0).SetNodeServing(false)
		time.Sleep(time.Second)
		if got := dropped(c.Node(0)); got != 1 {
			t.Errorf("%d dropped calls; want 1", got)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := h.add.Notify(ctx, c.Node(1), key, new(1)); err == nil || dropped(c.Node(1)) != 1 {
			t.Errorf("a canceled Send: %v, and %d dropped calls; want an error and 1", err, dropped(c.Node(1)))
		}
	})
}
