package node

import (
	"context"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

// startPair starts the nodes a and b, with the given limits for b.
func startPair(t *testing.T, limits Limits) (a, b *Node) {
	l := newHarness(t)
	l.silence = true
	a, b = l.Start("a"), l.Start("b", func(cfg *Config) { cfg.Limits = limits })
	l.Agree()
	return a, b
}

func TestShutdownOrder(t *testing.T) {
	const delay, work = 3 * time.Second, 4 * time.Second
	triggers := map[string]func(a, b *Node){
		"Stop":       func(_, b *Node) { _ = b.Stop(context.Background()) },
		"mesh.Leave": func(a, _ *Node) { _, _ = adminrpc.Leave.Call(context.Background(), a, nil, rpc.Peer("b")) },
	}
	for name, trigger := range triggers {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				a, b := startPair(t, Limits{ShutdownDelay: delay, DrainTimeout: work + time.Second})
				key := keysOf(a, "b", 1)[0]
				wantServedBy := func(ctx context.Context, from *Node, want string) {
					if reply, err := adminrpc.Echo.Call(ctx, from, nil, rpc.Key(key)); err != nil || reply.Node != want {
						t.Errorf("call from %s: %+v, %v; want a reply from %s", from.Name(), reply, err, want)
					}
				}
				drained := false
				b.OnDrain(func(ctx context.Context) {
					time.Sleep(work)
					wantServedBy(ctx, b, "a")
					drained = true
				})
				b.OnDrain(func(context.Context) { panic("must not stop the other function") })
				go trigger(a, b)
				<-b.Stopping()
				time.Sleep(delay - time.Millisecond)
				if ready, _ := b.Ready(); ready {
					t.Error("ready during the shutdown delay")
				}
				wantServedBy(t.Context(), a, "b")
				if <-b.Done(); !drained {
					t.Error("stopped before the OnDrain function returned")
				}
			})
		})
	}
}

func TestStopReportsUnfinishedDrain(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		_, b := startPair(t, Limits{DrainTimeout: time.Second})
		b.OnDrain(func(ctx context.Context) { <-ctx.Done() })
		if err := b.Stop(t.Context()); err == nil {
			t.Error("Stop returned nil although the drain timed out")
		}
		l := newHarness(t)
		c := l.build(l.config("c"))
		c.OnDrain(func(ctx context.Context) { <-ctx.Done() })
		time.AfterFunc(time.Minute, func() { _, _ = adminrpc.Leave.Call(t.Context(), c, nil, rpc.Peer("c")) })
		if err := c.Run(t.Context()); err == nil {
			t.Error("Run returned nil although the drain after mesh.Leave timed out")
		}
	})
}
