package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
)

// awaitClientView waits until a client has learned the members, and routes by itself.
func awaitClientView(t testing.TB, c *client.Client, members int) {
	t.Helper()
	eventually(t, "the client knows the members", func() error {
		if _, err := admin.Ping.Call(t.Context(), c, &admin.PingRequest{}, rpc.Key("k")); err != nil {
			return err
		}
		if known := c.Internal().TableOf(routing.MeshService()).Len(); known != members {
			return fmt.Errorf("%d members", known)
		}
		return nil
	})
}

// A client calls owners and peers itself, and streams with them.
func TestClientCallsOwnersDirectly(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.do["from"] = func(ctx context.Context, n *Node, _ *job) (*report, error) {
			about, _ := rpc.InfoFrom(ctx)
			if about.Peer != "" {
				return nil, errors.New("carried by " + about.Peer)
			}
			return &report{Node: n.Name()}, nil
		}
		nodes := l.cluster("a", "b", "c")
		for _, n := range nodes {
			handleSums(n)
		}
		agree(t, nodes...)
		c := dial(t, nodes[0], client.Config{Cluster: l.name})
		awaitClientView(t, c, 3)
		for i := range 50 {
			key := fmt.Sprint(i)
			_, owner := nodes[1].TableOf("lab").Lookup(key)
			got, err := work.Call(t.Context(), c, &job{Do: "from"}, rpc.Key(key))
			if err != nil || got.Node != owner {
				t.Errorf("%s: %+v, %v; want %s", key, got, err, owner)
			}
			s, err := sums.Open(t.Context(), c, rpc.Key(key))
			if err != nil {
				t.Fatal(err)
			}
			if _, owner := nodes[1].TableOf(rpcspec.ServiceOf(sums.Name())).Lookup(key); s.Peer() != owner {
				t.Errorf("stream to %s: %s; want %s", key, s.Peer(), owner)
			}
			s.Close()
		}
		if got, err := work.Call(t.Context(), c, &job{Do: "from"}, rpc.Peer("b")); err != nil || got.Node != "b" {
			t.Errorf("to b: %+v, %v", got, err)
		}
		if _, err := sums.Open(t.Context(), c, rpc.Peer("nobody"), rpc.Timeout(time.Second)); rpc.CodeOf(err) != rpc.NotFound {
			t.Errorf("to nobody: %v", err)
		}
	})
}

// A client outlives its contact node, whether that leaves or crashes.
func TestClientReplacesContactNode(t *testing.T) {
	for _, crash := range []bool{false, true} {
		t.Run(fmt.Sprintf("crash %v", crash), func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newHarness(t)
				nodes := l.cluster("a", "b", "c")
				release := make(chan struct{})
				l.do["slow"] = func(context.Context, *Node, *job) (*report, error) { <-release; return nil, nil }
				c := dial(t, nodes[0], client.Config{})
				if _, err := work.Call(t.Context(), c, &job{}); err != nil { // to any node: that is enough to learn the others
					t.Fatal(err)
				}
				eventually(t, "the client knows the members", func() error {
					if c.Internal().TableOf(routing.MeshService()).Len() != 3 {
						return errors.New("not yet")
					}
					return nil
				})
				if !crash { // a call that runs at the contact node when it leaves finishes there
					ended := make(chan error, 1)
					go func() {
						_, err := work.Call(context.Background(), c, &job{Do: "slow"}, rpc.Timeout(waitTimeout))
						ended <- err
					}()
					time.AfterFunc(500*time.Millisecond, func() { close(release) })
					defer func() {
						if err := await(t, "the slow call", ended); err != nil {
							t.Error(err)
						}
					}()
					eventually(t, "the slow call begins", func() error { return map[bool]error{true: nil, false: errors.New("not yet")}[len(l.executed("")) > 1] })
				}
				if crash {
					nodes[0].Close()
				} else if err := nodes[0].Stop(t.Context()); err != nil {
					t.Fatal(err)
				}
				eventually(t, "calls to any node", func() error {
					_, err := work.Call(t.Context(), c, &job{})
					return err
				})
				awaitClientView(t, c, 2)
				for i := range 20 {
					if _, err := work.Call(t.Context(), c, &job{}, rpc.Key(fmt.Sprint(i))); err != nil {
						t.Errorf("%d: %v", i, err)
					}
				}
			})
		})
	}
}

// If a client can reach only its contact node, that node forwards its calls. Streams are not
// forwarded.
func TestClientForwardsThroughContactNode(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		for _, n := range nodes {
			handleSums(n)
		}
		agree(t, nodes...)
		outside := newFaultNetwork()
		outside.Network = l.Network("client")
		outside.failing(func(addr string) error {
			if addr != nodes[0].Addr().String() {
				return syscall.ECONNREFUSED
			}
			return nil
		})
		c := dial(t, nodes[0], client.Config{Network: outside})
		awaitClientView(t, c, 2)
		for _, to := range []rpc.CallOption{rpc.Key(keysOf(nodes[0], "b", 1)[0]), rpc.Peer("b")} {
			time.Sleep(11 * time.Second) // the client then tries the direct route again
			_, err := sums.Open(t.Context(), c, to)
			if wantCode(t, err, rpc.Unavailable); !rpc.NotExecuted(err) {
				t.Errorf("a stream: %v", err)
			}
			for range 2 {
				if got, err := work.Call(t.Context(), c, &job{}, to); err != nil || got == nil || got.Node != "b" {
					t.Errorf("%+v, %v", got, err)
				}
			}
		}
	})
}

// Dial takes the first address that answers.
func TestDialUsesFirstReachableAddr(t *testing.T) {
	t.Parallel()
	l := newHarness(t)
	n := l.start("a")
	c, err := client.Dial(t.Context(), "127.0.0.1:1, dns+localhost:2,"+n.Addr().String(), client.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := work.Call(t.Context(), c, &job{}); err != nil {
		t.Error(err)
	}
	for _, wrong := range []string{"", "127.0.0.1", "127.0.0.1:1", "127.0.0.1:x,:0"} {
		if c, err := client.Dial(t.Context(), wrong, client.Config{}); err == nil {
			t.Errorf("%q: connected", wrong)
			c.Close()
		}
	}
}

// indirectCalls returns how many calls of a client were redirected, or carried by its contact node.
func indirectCalls(servers []*Node, all []*counterStore) int {
	n := 0
	for _, server := range servers {
		n += int(server.Stats()["not_owner_sent"])
	}
	for _, s := range all {
		s.mu.Lock()
		n += s.carried
		s.mu.Unlock()
	}
	return n
}

// While members join and leave, no call of a client fails or is lost. After each change, its calls
// go to the owner in one hop again.
func TestClientTracksOwnershipChanges(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		l.slowLinks(2 * time.Millisecond)
		a, atA := l.startCounterNode("a")
		b, atB := l.startCounterNode("b")
		all := []*counterStore{atA, atB}
		c := l.dialSeeds(a.Addr().String())
		awaitClientView(t, c, 2)
		var calls atomic.Int64
		stop, callers := make(chan struct{}), sync.WaitGroup{}
		defer callers.Wait()
		defer close(stop)
		for i := range 8 {
			callers.Go(func() {
				for at := 0; ; at++ {
					select {
					case <-stop:
						return
					default:
					}
					got, err := increment.Call(context.Background(), c, nil, rpc.Key(fmt.Sprintf("%d/%d", i, at%100)))
					if err == nil && *got != at/100+1 {
						err = fmt.Errorf("%d; want %d", *got, at/100+1)
					}
					if err != nil {
						t.Error(err)
						return
					}
					calls.Add(1)
				}
			})
		}
		// How many calls take a detour during a change depends on how fast the news is handled.
		goStraight := func() error {
			made, before := calls.Load(), indirectCalls(l.Nodes(), all)
			testkit.Eventually(t, waitTimeout, "calls go on", func() bool { return calls.Load() > made+500 })
			if n := indirectCalls(l.Nodes(), all) - before; n > 5 {
				return fmt.Errorf("%d of 500 calls took a detour", n)
			}
			return nil
		}
		for i := range testkit.Size(2, 4) {
			n, s := l.startCounterNode(fmt.Sprint("more-", i))
			all = append(all, s)
			agree(t, a, b, n)
			eventually(t, "calls go straight after a join", goStraight)
			if err := n.Stop(t.Context()); err != nil {
				t.Error(err)
			}
			l.nodes = l.nodes[:2]
			eventually(t, "calls go straight after a leave", goStraight)
		}
		t.Logf("%d calls, %.4f of them in one hop", calls.Load(), 1-float64(indirectCalls(l.Nodes(), all))/float64(calls.Load()))
	})
}

// Follow returns when its node or client is closed.
func TestFollowExitsOnClose(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a, b := l.start("a"), l.start("b")
		forever := rpc.NewStream[int, int]("lab.Forever")
		for _, n := range []*Node{a, b} {
			forever.Handle(n, func(ctx context.Context, s *rpc.ServerStream[int, int]) error {
				_ = s.Send(new(int))
				<-ctx.Done()
				return ctx.Err()
			})
		}
		agree(t, a, b)
		c := dial(t, a, client.Config{})
		for who, from := range map[rpc.StreamCaller]func(){c: c.Close, b: b.Close} {
			ended := make(chan error, 1)
			began := make(chan struct{})
			go func() {
				var last error
				for _, err := range forever.Follow(context.Background(), who, keysOf(a, "a", 1)[0], func(*int) *int { return nil }) {
					if last = err; err == nil {
						close(began)
					}
				}
				ended <- last
			}()
			await(t, "the first message", began)
			from()
			if err := await(t, "the end", ended); rpc.CodeOf(err) != rpc.Unavailable {
				t.Errorf("%v", err)
			}
		}
	})
}

// If Interceptors.Skip panics, the interceptors run and the process survives.
func TestInterceptorsRunIfSkipPanics(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		var seen atomic.Int64
		l.edit = func(cfg *Config) {
			cfg.Interceptors.Client = []rpc.ClientInterceptor{func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
				if call.Spec.Name() == work.Name() {
					seen.Add(1)
				}
				return next(ctx, call)
			}}
			cfg.Interceptors.Skip = func(_ context.Context, call *rpc.Call) bool {
				if call.Spec.Name() == work.Name() {
					panic("a bug")
				}
				return false
			}
		}
		a := l.start("a")
		if _, err := work.Call(t.Context(), a, &job{}, rpc.Peer("a")); err != nil || seen.Load() != 1 || a.Stats()["panics"] != 1 {
			t.Errorf("%v; interceptors ran %d times, %d panics", err, seen.Load(), a.Stats()["panics"])
		}
	})
}
