package entity_test

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// withPair runs f on two nodes. The action "work" takes 20 ms.
func withPair(t *testing.T, setup func(*harness), edit func(*node.Config), f func(t *testing.T, h *harness, a, b *node.Node)) {
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		h.partitions = 64
		h.simulation(0) // defines the action "read"
		h.actions["work"] = func(*entity.Context, *node.Node, *Account) (string, error) {
			time.Sleep(20 * time.Millisecond)
			return "", nil
		}
		setup(h)
		a, b := h.Start("a", edit), h.Start("b", edit)
		h.Agree()
		awaitMerged(t, a, b)
		f(t, h, a, b)
	})
}

func (h *harness) wantHandoff(t *testing.T, from string, to *node.Node, keys []string) {
	t.Helper()
	if err := h.Stop(from); err != nil {
		t.Error(err)
	}
	h.wantBalances(t, to, keys, 5)
}

func TestHandoffWithSmallMessages(t *testing.T) {
	t.Parallel()
	withPair(t, func(*harness) {}, func(c *node.Config) { c.Limits.Transport.MaxBody = 64 << 10 }, func(t *testing.T, h *harness, a, b *node.Node) {
		random := rand.NewChaCha8([32]byte{})
		h.actions["grow"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			incompressible := make([]byte, 1<<10)
			_, err := random.Read(incompressible)
			a.Log[string(incompressible)] = 1
			return "", err
		}
		keys := h.fundedKeys(t, b, 200)
		for _, key := range keys {
			h.act(t, b, key, "grow")
		}
		h.wantHandoff(t, "b", a, keys)
	})
}

func TestHandoffPassesAFullConnection(t *testing.T) {
	t.Parallel()
	const limit = 15 // too few for a reserve, so that streams can fill it
	hold := rpc.NewStream[int, int]("other.Hold")
	withPair(t, func(h *harness) {
		h.extra = func(n *node.Node) {
			hold.Handle(n, func(ctx context.Context, _ *rpc.ServerStream[int, int]) error { <-ctx.Done(); return nil })
		}
	}, func(c *node.Config) { c.Limits.Transport.MaxCalls = limit }, func(t *testing.T, h *harness, a, b *node.Node) {
		keys := h.fundedKeys(t, b, 20)
		for range limit {
			s, err := hold.Open(t.Context(), b, rpc.Peer("a"))
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
		}
		if err := h.Stop("b"); errors.Is(err, node.ErrStateLeft) { // the streams may outlast the drain
			t.Error(err)
		}
		h.wantBalances(t, a, keys, 5)
	})
}

func TestStopWaitsForStandbyMember(t *testing.T) {
	t.Parallel()
	withPair(t, func(*harness) {}, func(*node.Config) {}, func(t *testing.T, h *harness, a, b *node.Node) {
		keys := h.fundedKeys(t, a, 20)
		_ = b.SetNodeServing(false)
		time.AfterFunc(5*time.Second, func() { _ = b.SetNodeServing(true) })
		h.wantHandoff(t, "a", b, keys)
	})
}

func TestLocalCallsDoNotKeepAPartitionFromMoving(t *testing.T) {
	t.Parallel()
	withPair(t, func(*harness) {}, func(*node.Config) {}, func(t *testing.T, h *harness, a, b *node.Node) {
		target, callers := h.fundedKeys(t, b, 1)[0], h.fundedKeys(t, a, 3)
		h.actions["outer"] = func(ctx *entity.Context, n *node.Node, _ *Account) (string, error) {
			_, err := h.do.Call(ctx, n, target, new("work"), rpc.Independent())
			return "", err
		}
		_ = b.SetNodeServing(false)
		<-time.After(time.Second)
		var calls sync.WaitGroup
		defer calls.Wait()
		for _, key := range callers {
			calls.Go(func() {
				for range 100 {
					h.act(t, a, key, "outer")
				}
			})
		}
		<-time.After(time.Second)
		_ = b.SetNodeServing(true)
		<-time.After(500 * time.Millisecond)
		if _, err := h.do.Call(t.Context(), b, target, new("read"), rpc.Timeout(time.Second)); err != nil {
			t.Error(err)
		}
	})
}

func TestBlockedExportDoesNotBlockBatch(t *testing.T) {
	t.Parallel()
	var exports, imports atomic.Int64
	var release chan struct{}
	withPair(t, func(h *harness) {
		release = make(chan struct{})
		exports.Store(100) // not armed
		h.extra = func(n *node.Node) {
			_ = n.OnHandoff("raw", node.Handoff{
				Export: func(uint32, io.Writer) error {
					if exports.Add(1) == 20 {
						<-release
					}
					return nil
				},
				Import: func(*node.Arrival) error { imports.Add(1); return nil },
			})
			rpc.NewMethod[int, int]("raw.Nothing").Handle(n, func(context.Context, *int) (*int, error) { return nil, nil })
		}
	}, func(*node.Config) {}, func(t *testing.T, h *harness, _, b *node.Node) {
		defer close(release)
		owned := len(b.TableOf("raw").Owned("b"))
		exports.Store(0)
		imports.Store(0)
		if err := h.Stop("b"); !errors.Is(err, node.ErrStateLeft) || int(imports.Load()) < owned-1 {
			t.Errorf("%d of %d partitions arrived, and Stop returned %v", imports.Load(), owned, err)
		}
	})
}
