package entity_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

type numbered struct {
	N       int
	Padding []byte
}

// courier has an in-memory kind that numbers its messages, and a slow receiver.
type courier struct {
	*harness
	post    entity.Method[Account, numbered, struct{}]
	takes   time.Duration
	mu      sync.Mutex
	arrived []int
}

func newCourier(t *testing.T, withStore bool) *courier {
	h := &courier{harness: newHarness(t), takes: 10 * time.Millisecond}
	if withStore {
		h.faults = faultstore.New(store.NewMemory(), 1)
		h.store = h.faults
	}
	h.post = entity.NewMethod[numbered, struct{}](h.kind, "Post")
	receive := entity.NewMethod[numbered, struct{}](entity.New[int]("receiver", entity.InMemory()), "Receive")
	h.extra = func(*node.Node) {
		h.post.Handle(h.host, func(ctx *entity.Context, a *Account, m *numbered) (*struct{}, error) {
			m.N = a.Balance
			a.Balance++
			_, err := receive.Send(ctx, nil, "r", m)
			return nil, err
		})
		receive.Handle(h.host, func(_ *entity.Context, _ *int, m *numbered) (*struct{}, error) {
			<-time.After(h.takes)
			h.mu.Lock()
			defer h.mu.Unlock()
			h.arrived = append(h.arrived, m.N)
			return nil, nil
		})
	}
	return h
}

func (h *courier) postAll(n *node.Node, key string, count int) {
	h.t.Helper()
	for range count {
		if _, err := h.post.Call(h.t.Context(), n, key, nil, rpc.Timeout(time.Minute)); err != nil {
			h.t.Fatal(err)
		}
	}
}

func (h *courier) wantInOrder(count int) {
	h.t.Helper()
	time.Sleep(time.Minute)
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.arrived) != count || !slices.IsSorted(h.arrived) {
		h.t.Errorf("%d of %d messages have arrived; in order: %t", len(h.arrived), count, slices.IsSorted(h.arrived))
	}
}

func TestInMemorySendLosesNothingToASlowReceiver(t *testing.T) {
	for name, withStore := range map[string]bool{"without a store": false, "with a store": true} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				h := newCourier(t, withStore)
				h.postAll(h.start("a"), "x", 900)
				h.wantInOrder(900)
			})
		})
	}
}

func TestInMemorySendKeepsItsOrderThroughALeave(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newCourier(t, false)
		a, b := h.start("a"), h.start("b")
		h.Agree()
		key := keyAt(b)
		h.postAll(a, key, 300)
		stopped := make(chan error)
		go func() { stopped <- b.Stop(context.Background()) }()
		time.Sleep(500 * time.Millisecond)
		h.postAll(a, key, 10)
		if err := <-stopped; err != nil {
			t.Error(err)
		}
		h.wantInOrder(310)
	})
}

func TestMessagesToTheSenderDoNotHoldUpItsHandoff(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		h.pause = 100 * time.Millisecond
		h.define("many", func(ctx *entity.Context) (err error) {
			for range 30 {
				_, failure := h.add.Send(ctx, nil, ctx.Key(), new(1))
				err = errors.Join(err, failure)
			}
			return err
		})
		a, b := h.start("a"), h.start("b")
		h.Agree()
		key := keyAt(b)
		h.mustDo(a, key, "many")
		if err := h.Stop("b"); err != nil {
			t.Error(err)
		}
		h.wantBalance(t, a, key, 30)
	})
}

func TestFullBacklogFailsTheSendingCall(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newCourier(t, false)
		h.takes = 100 * time.Millisecond
		a := h.start("a")
		for accepted := 0; accepted < 1000; accepted++ {
			if _, err := h.post.Call(t.Context(), a, "x", &numbered{Padding: make([]byte, 60_000)}); err != nil {
				wantError(t, err, rpc.ResourceExhausted, "too many messages")
				h.wantBalance(t, a, "x", accepted)
				h.wantInOrder(accepted)
				return
			}
		}
		t.Error("the backlog has no bound")
	})
}

func TestInMemorySendIsStoredBeforeItsReply(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newCourier(t, true)
		a := h.start("a")
		h.postAll(a, "x", 1)
		h.faults.Set(faultstore.Faults{Down: true})
		_, err := h.post.Call(t.Context(), a, "x", nil)
		if err == nil || rpc.NotExecuted(err) {
			t.Errorf("without its store, the call has returned %v; want an unknown outcome", err)
		}
		h.deposit(a, "other", 1) // A call that sends nothing needs no store.
		h.faults.Set(faultstore.Faults{})
		h.wantBalance(t, a, "x", 2)
		h.wantInOrder(2)
	})
}

func TestFullBacklogDoesNotWaitForItself(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		relay := entity.NewMethod[numbered, struct{}](h.kind, "Relay")
		h.extra = func(*node.Node) {
			relay.Handle(h.host, func(ctx *entity.Context, _ *Account, _ *numbered) (*struct{}, error) {
				<-time.After(10 * time.Millisecond)
				_, err := h.add.Send(ctx, nil, "sink", new(1))
				return nil, err
			})
		}
		h.define("fan", func(ctx *entity.Context) (err error) {
			for _, worker := range "0123456789" {
				_, failure := relay.Send(ctx, nil, string(worker), &numbered{Padding: make([]byte, 60_000)})
				err = errors.Join(err, failure)
			}
			return err
		})
		a := h.start("a")
		accepted := 0
		for ; accepted < 1000; accepted += 10 {
			if _, err := h.do.Call(t.Context(), a, "source", new("fan")); err != nil {
				break
			}
		}
		time.Sleep(10 * time.Second)
		h.wantBalance(t, a, "sink", accepted)
	})
}

func TestLeaveWaitsForTheMessagesOfARunningCall(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		h.pause = 1200 * time.Millisecond
		a, b := h.start("a"), h.start("b")
		h.Agree()
		target, key := keyAt(a), keyAt(b)
		h.define("late", func(ctx *entity.Context) (err error) {
			<-time.After(500 * time.Millisecond)
			for range 4 {
				_, failure := h.add.Send(ctx, nil, target, new(1))
				err = errors.Join(err, failure)
			}
			return err
		})
		go h.mustDo(a, key, "late")
		time.Sleep(100 * time.Millisecond)
		if err := h.Stop("b"); err != nil {
			t.Error(err)
		}
		h.wantBalance(t, a, target, 4)
	})
}
