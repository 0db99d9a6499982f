package sim_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/call/calltrace"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

type poisonRequest struct {
	Key string
	By  string // how the handler of onward makes the call
}

var (
	poison       = rpc.NewMethod[poisonRequest, whereReply]("test.Poison", rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Retries: 4}))
	hedgedPoison = rpc.NewMethod[poisonRequest, whereReply]("test.HedgedPoison",
		rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Hedge: 10 * time.Millisecond, Retries: 4}))
	onward = rpc.NewMethod[poisonRequest, whereReply]("test.Onward", rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Retries: 4}))

	singlePoison = rpc.NewMethod[poisonRequest, whereReply]("test.SinglePoison") // not idempotent
	unrepeated   = rpc.NewMethod[poisonRequest, whereReply]("test.UnrepeatedPoison",
		rpc.Idempotent(), rpc.MethodPolicy(rpc.CallPolicy{Retries: rpc.Off}))
	poisonStream = rpc.NewStream[poisonRequest, whereReply]("test.PoisonStream")
)

// inner holds the calls that the handler of onward may make.
var inner = map[string]func(ctx context.Context, n *node.Node, req *poisonRequest) (*whereReply, error){
	"": func(ctx context.Context, n *node.Node, req *poisonRequest) (*whereReply, error) {
		return poison.Call(ctx, n, req, rpc.Key(req.Key))
	},
	"not idempotent": func(ctx context.Context, n *node.Node, req *poisonRequest) (*whereReply, error) {
		return singlePoison.Call(ctx, n, req, rpc.Key(req.Key))
	},
	"without retries": func(ctx context.Context, n *node.Node, req *poisonRequest) (*whereReply, error) {
		return unrepeated.Call(ctx, n, req, rpc.Key(req.Key))
	},
	"a stream": func(ctx context.Context, n *node.Node, req *poisonRequest) (*whereReply, error) {
		s, err := poisonStream.Open(ctx, n, rpc.Key(req.Key))
		if err != nil {
			return nil, err
		}
		defer s.Close()
		if _, err := s.Recv(); err != nil {
			return nil, err
		}
		return s.Recv()
	},
}

// poisoned is a cluster in which every node except the caller serves poison.
type poisoned struct {
	c    *sim.Cluster
	how  func(c *sim.Cluster, i int) // kills the process, or injects another fault
	most int64                       // how many calls do that; later ones are served normally
	ran  atomic.Int64
}

func (p *poisoned) serve(i int, n *node.Node) {
	die := func(ctx context.Context, _ *poisonRequest) (*whereReply, error) {
		if p.ran.Add(1) > p.most {
			return &whereReply{Node: n.Name()}, nil
		}
		go p.how(p.c, i)
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if i == 0 {
		return
	}
	for _, m := range []rpc.Method[poisonRequest, whereReply]{poison, hedgedPoison, singlePoison, unrepeated} {
		m.Handle(n, die)
	}
	poisonStream.Handle(n, func(ctx context.Context, s *rpc.ServerStream[poisonRequest, whereReply]) error {
		if err := s.Send(&whereReply{}); err != nil {
			return err
		}
		_, err := die(ctx, nil)
		return err
	})
	onward.Handle(n, func(ctx context.Context, req *poisonRequest) (*whereReply, error) { return inner[req.By](ctx, n, req) })
}

// keyOfOthers returns a key that neither of the first two nodes may serve.
func keyOfOthers(c *sim.Cluster) string {
	for i := 0; ; i++ {
		key := fmt.Sprint("key ", i)
		table := c.Node(0).ClusterTable()
		owners := table.Owners(table.Partition(key), 4, nil)
		if !slices.Contains(owners, "n000") && !slices.Contains(owners, "n001") {
			return key
		}
	}
}

// crashAndBoot crashes a process and starts it again at once, as a supervisor does.
func crashAndBoot(c *sim.Cluster, i int) {
	c.Crash(i)
	_ = c.Boot(i)
}

// sixNodes is a mesh that serves the methods of p.
func (p *poisoned) sixNodes() sim.Config {
	return sim.Config{Nodes: 6, Seed: 3, Table: router.Params{Partitions: 1 << 8}, Setup: p.serve}
}

// A call is not retried after it has crashed two processes.
func TestPoisonCalls(t *testing.T) {
	// Without a destination, the call goes to the key.
	call := func(m rpc.Method[poisonRequest, whereReply], to ...rpc.CallOption) func(context.Context, *sim.Cluster, string) error {
		return func(ctx context.Context, c *sim.Cluster, key string) error {
			opts := append([]rpc.CallOption{rpc.Timeout(20 * time.Second)}, to...)
			if len(to) == 0 {
				opts = append(opts, rpc.Key(key))
			}
			_, err := m.Call(ctx, c.Node(0), &poisonRequest{Key: key}, opts...)
			return err
		}
	}
	for name, x := range map[string]struct {
		how  func(*sim.Cluster, int)
		call func(context.Context, *sim.Cluster, string) error
		down int64 // how many processes go down
	}{
		"by key":             {(*sim.Cluster).Crash, call(poison), 2},
		"by key, supervised": {crashAndBoot, call(poison), 2},
		"to any":             {(*sim.Cluster).Crash, call(poison, rpc.Any(rpc.Random)), 2},
		"by name":            {crashAndBoot, call(poison, rpc.Peer("n003")), 2},
		"hedged":             {(*sim.Cluster).Crash, call(hedgedPoison), 2},
		"by a handler":       {(*sim.Cluster).Crash, call(onward, rpc.Peer("n001")), 2},
		"by a client": {(*sim.Cluster).Crash, func(ctx context.Context, c *sim.Cluster, key string) error {
			client, err := c.Client(ctx, 0)
			if err != nil {
				return err
			}
			defer client.Close()
			_, err = poison.Call(ctx, client, &poisonRequest{}, rpc.Key(key), rpc.Timeout(20*time.Second))
			return err
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			p := &poisoned{how: x.how, most: 100}
			testsim.Test(t, p.sixNodes(), func(t *testing.T, c *sim.Cluster) {
				p.c = c
				err := x.call(t.Context(), c, keyOfOthers(c))
				e := rpc.AsError(err)
				if e == nil || e.Code != rpc.Unavailable || e.RetryAfter != rpc.NeverRetry || rpc.NotExecuted(e) ||
					!strings.Contains(e.Message, "2 nodes crashed while serving test.") {
					t.Errorf("%v", err)
				}
				if got := p.ran.Load(); got != x.down {
					t.Errorf("%d processes went down, want %d", got, x.down)
				}
				counted := uint64(0)
				for i := range c.Len() {
					if n := c.Node(i); n != nil {
						counted += n.Stats()["poison_calls"]
					}
				}
				if counted != 1 {
					t.Errorf("%d poison calls are counted", counted)
				}
			})
		})
	}
}

// If a handler makes a poison call, the retries of the handler's own callers do not repeat it.
func TestPoisonCallsOfHandlers(t *testing.T) {
	for by, down := range map[string]int64{"not idempotent": 1, "without retries": 2, "a stream": 1} {
		t.Run(by, func(t *testing.T) {
			p := &poisoned{how: (*sim.Cluster).Crash, most: 100}
			testsim.Test(t, p.sixNodes(), func(t *testing.T, c *sim.Cluster) {
				p.c = c
				_, err := onward.Call(t.Context(), c.Node(0), &poisonRequest{Key: keyOfOthers(c), By: by}, rpc.Peer("n001"), rpc.Timeout(20*time.Second))
				if e := rpc.AsError(err); e == nil || e.Code != rpc.Unavailable || e.RetryAfter != rpc.NeverRetry || rpc.NotExecuted(e) {
					t.Errorf("%v", err)
				}
				if got := p.ran.Load(); got != down {
					t.Errorf("%d processes went down, want %d", got, down)
				}
			})
		})
	}
}

// A graceful restart, an unresponsive or partitioned node, or a single crash does not mark a call
// as poison: it is retried.
func TestCallsThatAreNotPoison(t *testing.T) {
	for name, how := range map[string]func(*sim.Cluster, int){
		"restart": func(c *sim.Cluster, i int) { _ = c.Stop(i) },
		"frozen":  (*sim.Cluster).Pause,
		"cut off": (*sim.Cluster).Isolate,
	} {
		t.Run(name, func(t *testing.T) {
			p := &poisoned{how: how, most: 2}
			testsim.Test(t, p.sixNodes(), func(t *testing.T, c *sim.Cluster) {
				p.c = c
				if _, err := poison.Call(t.Context(), c.Node(0), &poisonRequest{}, rpc.Key(keyOfOthers(c)), rpc.Timeout(time.Minute)); err != nil {
					t.Errorf("%v", err)
				}
				c.Heal()
				for i := range c.Len() {
					c.Resume(i)
				}
			})
		})
	}
	p := &poisoned{how: (*sim.Cluster).Crash, most: 1}
	testsim.Test(t, p.sixNodes(), func(t *testing.T, c *sim.Cluster) {
		p.c = c
		if _, err := poison.Call(t.Context(), c.Node(0), &poisonRequest{}, rpc.Key(keyOfOthers(c))); err != nil {
			t.Errorf("one that goes down: %v", err)
		}
	})
	q := &poisoned{how: (*sim.Cluster).Crash, most: 3}
	testsim.Test(t, q.sixNodes(), func(t *testing.T, c *sim.Cluster) {
		q.c = c
		call := rpc.Call{
			Spec: poison.Spec(), Dest: rpc.Dest{Kind: rpc.ToKey, Key: keyOfOthers(c)}, Req: &poisonRequest{}, Timeout: time.Minute,
		}
		for tries := 1; ; tries++ { // each attempt crashes the process that serves it
			var loss calltrace.Loss
			outbound.ReportLoss(&call, &loss)
			err := c.Node(0).Invoke(t.Context(), &call)
			if err == nil && tries == 4 {
				break
			}
			if rpc.CodeOf(err) != rpc.Unavailable || rpc.NotExecuted(err) || int(q.ran.Load()) != tries || !loss.Disconnected.Load() || !loss.Exited.Load() {
				t.Fatalf("a call whose caller has a bound of its own: %v after %d, exited: %v", err, q.ran.Load(), loss.Exited.Load())
			}
		}
	})
}

// The owner and the fallback owner crash before they accept the stream. Follow goes on to a third node.
func TestFollowOutlastsTwoCrashesWhileItOpens(t *testing.T) {
	const step = 20 * time.Millisecond
	for second := step; second <= 6*step; second += step { // One of these hits the attempt at the fallback owner.
		t.Run(second.String(), func(t *testing.T) {
			testsim.Test(t, new(poisoned).sixNodes(), func(t *testing.T, c *sim.Cluster) {
				key := keyOfOthers(c)
				table := c.Node(0).ClusterTable()
				owners := table.Owners(table.Partition(key), 2, nil)
				owner, fallback := connectTo(t, c, owners[0]), connectTo(t, c, owners[1])
				c.Pause(owner)
				c.Pause(fallback)
				time.AfterFunc(time.Millisecond, func() { c.Crash(owner) })
				crashed := make(chan struct{})
				time.AfterFunc(second, func() {
					c.Crash(fallback)
					close(crashed)
				})
				followUntil(t, c, key, func() bool { return true })
				<-crashed
			})
		})
	}
}

// followUntil follows key from node 0 until done holds after a message. It fails the test if Follow ends before that.
func followUntil(t *testing.T, c *sim.Cluster, key string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, err := range poisonStream.Follow(ctx, c.Node(0), key, func(*whereReply) *poisonRequest { return &poisonRequest{} }) {
		if err != nil {
			t.Fatal(err)
		}
		if done() {
			return
		}
	}
	t.Fatal("Follow ended too early")
}

// connectTo opens a connection from node 0 to the node with the given name, and returns that node's index.
func connectTo(t *testing.T, c *sim.Cluster, name string) (i int) {
	t.Helper()
	if _, err := poison.Call(t.Context(), c.Node(0), &poisonRequest{}, rpc.Peer(name)); err != nil {
		t.Fatal(err)
	}
	for c.Node(i).Name() != name {
		i++
	}
	return i
}
