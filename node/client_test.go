package node

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/call/forward"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// dial connects a client to n, by default from n's machine.
func dial(t *testing.T, n *Node, cfg client.Config) *client.Client {
	t.Helper()
	cfg.Network = cmp.Or[transport.Network](cfg.Network, hostNetwork(n))
	c, err := client.Dial(t.Context(), n.Addr().String(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

// dialSeeds connects a client from a machine of its own.
func (l *harness) dialSeeds(seeds string) *client.Client {
	l.t.Helper()
	c, err := client.Dial(l.t.Context(), seeds, client.Config{Network: l.Network("client")})
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(c.Close)
	return c
}

// awaitClientView waits until a client has learned the members, and routes by itself.
func awaitClientView(t testing.TB, c *client.Client, members int) {
	t.Helper()
	testkit.EventuallyNoError(t, waitTimeout, "the client knows the members", func() error {
		if _, err := adminrpc.Ping.Call(t.Context(), c, &adminrpc.PingRequest{}, rpc.Key("k")); err != nil {
			return err
		}
		if known := extension.Of(c).TableOf(routing.MeshService()).Len(); known != members {
			return fmt.Errorf("%d members", known)
		}
		return nil
	})
}

// Nodes and clients both look up a key's owners in the table of the method's service.
func TestOwnersArePerService(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		nodes, only := newHarness(t).cluster("a", "b"), rpc.NewMethod[int, int]("only.B")
		only.Handle(nodes[1], func(_ context.Context, i *int) (*int, error) { return i, nil })
		agree(t, nodes...)
		key, c := keysOf(nodes[0], "a", 1)[0], dial(t, nodes[0], client.Config{})
		for _, by := range []rpc.Caller{nodes[0], c} {
			if got, err := only.Gather(t.Context(), by, new(1), rpc.Owners(key, 1)); err != nil || got[0].Peer != "b" {
				t.Errorf("%T: %+v, %v", by, got, err)
			}
		}
		got, err := forward.Method.Call(t.Context(), c, &forward.Request{Method: only.Name(), Body: []byte{1}, Keyed: true, Key: key, Owners: 1})
		if err != nil || got.Answers[0].Node != "b" {
			t.Errorf("forwarded: %+v, %v", got, err)
		}
	})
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
			testkit.EventuallyNoError(t, waitTimeout, "calls go straight after a join", goStraight)
			if err := n.Stop(t.Context()); err != nil {
				t.Error(err)
			}
			l.nodes = l.nodes[:2]
			testkit.EventuallyNoError(t, waitTimeout, "calls go straight after a leave", goStraight)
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
		for who, from := range map[rpc.Caller]func(){c: c.Close, b: b.Close} {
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
