package entity_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func (h *harness) wantQuery(t *testing.T, n *node.Node, want int) {
	t.Helper()
	if got, err := h.balance.Call(t.Context(), n, "x", nil); err != nil {
		t.Error(err)
	} else if *got != want {
		t.Errorf("the query returned %d; want %d", *got, want)
	}
}

func TestQueryDoesNotWaitForALongCall(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		h.actions["think"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
			a.Balance++
			time.Sleep(8 * time.Second)
			own, err := h.balance.Call(ctx, n, "x", nil, rpc.Independent())
			return fmt.Sprint(*own), err
		}
		n := h.start("a")
		h.wantQuery(t, n, 0)
		if h.deposit(n, "x", 5); h.store != nil {
			slowStore(h)
		}
		var calls sync.WaitGroup
		calls.Go(func() { expectText(t, "the handler's own query", h.act(t, n, "x", "think"), "5") })
		for range 10 {
			calls.Go(func() {
				began := <-time.After(4 * time.Second)
				if h.wantQuery(t, n, 5); time.Since(began) > 2*roundTrip { // like a commit, it may wait for a batch in flight
					t.Errorf("the query took %v", time.Since(began))
				}
			})
		}
		calls.Wait()
		h.wantQuery(t, n, 6)
	})
}

func TestQuerySeesExactlyTheCommittedState(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		n := h.start("a")
		h.deposit(n, "x", 1)
		h.put(t, "x", 1, Account{Balance: 7})
		h.wantQuery(t, n, 7)
		h.faults.Set(faultstore.Faults{ReadOnly: true})
		_ = h.add.Notify(t.Context(), n, "x", new(1))
		synctest.Wait()
		h.wantQuery(t, n, 7)
		_, err := h.balance.Call(t.Context(), n, "x", nil, rpc.IdempotencyKey("k"))
		wantError(t, err, rpc.InvalidArgument, "is a query")
	})
}

func TestQueryWithAnEffectFails(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		effects := []func(*entity.Context, *Account){
			func(_ *entity.Context, a *Account) { a.Balance++ },
			func(ctx *entity.Context, _ *Account) { ctx.Delete() },
			func(ctx *entity.Context, _ *Account) { ctx.CancelTimer("t") },
			func(ctx *entity.Context, _ *Account) { _ = h.events.Emit(ctx, nil) },
			func(ctx *entity.Context, _ *Account) { _, _ = h.add.Send(ctx, nil, "x", new(1)) },
		}
		query := entity.NewQuery[int, int](h.kind, "Sneak")
		h.extra = func(*node.Node) {
			query.Handle(h.host, func(ctx *entity.Context, a *Account, i *int) (*int, error) { effects[*i](ctx, a); return nil, nil })
		}
		n := h.start("a")
		h.deposit(n, "x", 5)
		for i := range effects {
			_, err := query.Call(t.Context(), n, "x", &i)
			wantError(t, err, rpc.FailedPrecondition, "is a query")
		}
		h.wantQuery(t, n, 5)
	})
}

func TestCacheGoesOnlyToTheNextRun(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		use := func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			origin := "kept "
			cached, err := entity.Cache(ctx, func() (*int, error) { origin = "built "; return new(a.Balance), nil })
			*cached++
			a.Balance++
			return fmt.Sprint(origin, *cached), err
		}
		h.actions["use"] = use
		h.actions["fail"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
			_, _ = use(ctx, n, a)
			return "", rpc.NotFound
		}
		h.actions["panic"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
			_, _ = use(ctx, n, a)
			panic("no")
		}
		h.actions["read"] = func(*entity.Context, *node.Node, *Account) (string, error) { return "", nil }
		peek := entity.NewQuery[struct{}, int](h.kind, "Peek")
		h.extra = func(*node.Node) {
			peek.Handle(h.host, func(ctx *entity.Context, _ *Account, _ *struct{}) (*int, error) {
				return entity.Cache(ctx, func() (*int, error) { return new(-1), nil })
			})
		}
		n := h.start("a")
		for _, step := range [][2]string{{"read", "built 1"}, {"read", "kept 2"}, {"fail", "built 3"}, {"panic", "built 4"}} {
			_, _ = h.do.Call(t.Context(), n, "x", &step[0])
			expectText(t, "after "+step[0], h.act(t, n, "x", "use"), step[1])
		}
		if got, err := peek.Call(t.Context(), n, "x", nil); err != nil || *got != -1 {
			t.Errorf("a query got the cache: %v", err)
		}
		expectText(t, "after a query", h.act(t, n, "x", "use"), "kept 5")
		h.deposit(n, "x", 10)
		expectText(t, "after a change without it", h.act(t, n, "x", "use"), "built 16")
		if h.store != nil {
			h.put(t, "x", 1, Account{Balance: 100})
			expectText(t, "after a conflict", h.act(t, n, "x", "use"), "built 101")
		}
	})
}

func TestEmittedEventsArriveAtOnceAndResume(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		proceed := make(chan struct{})
		h.actions["answer"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) {
			err := errors.Join(h.publish(ctx, "done"), h.events.Emit(ctx, new(any("a"))))
			<-proceed
			return "", errors.Join(err, h.events.Emit(ctx, new(any("b"))))
		}
		a, b := h.start("a"), h.start("b")
		h.Agree()
		key := keyAt(b)
		s := h.subscribe(a, key, "")
		_ = h.do.Notify(t.Context(), a, key, new("answer"))
		s.expect("open:0 ~0=a")
		id := s.last.ID
		close(proceed)
		h.mustDo(a, key, "answer")
		const rest = "~0=b 1=done ~1=a ~1=b 2=done"
		h.subscribe(a, key, id).expect("open:0 " + rest)
		h.setServing(b, false)
		h.mustDo(a, key, "answer")
		s.expect("open:0 ~0=a " + rest + " ~gap(0):2 ~2=a ~2=b 3=done")
		h.setServing(b, true)
		if h.subscribe(a, key, id).expect("open:0 ~gap(0):0 1=done 2=done gap(1):3"); metric(b, "_emitted_total") != 4 {
			t.Error("emitted events are not counted")
		}
	})
}

func TestEmitRevealsNoUncommittedState(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.actions["tell"] = func(ctx *entity.Context, _ *node.Node, a *Account) (string, error) {
			return "", h.events.Emit(ctx, new(any(a.Balance)))
		}
		n := h.start("a")
		s := h.subscribe(n, "x", "")
		h.deposit(n, "x", 1)
		h.put(t, "x", 1, Account{Balance: 100})
		slowStore(h)
		_ = h.add.Notify(t.Context(), n, "x", new(1)) // it first runs on the stale 1
		h.mustDo(n, "x", "tell")
		s.expect("open:0 ~0=101")
	})
}

func TestSlowQueryFollowsAHandoff(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t, entity.InterruptAfter(time.Second))
		slow := entity.NewQuery[struct{}, int](h.kind, "Slow")
		h.extra = func(n *node.Node) {
			slow.Handle(h.host, func(ctx *entity.Context, a *Account, _ *struct{}) (*int, error) {
				if n.Name() == "b" {
					_ = n.SetNodeServing(false)
					<-ctx.Done()
				}
				return &a.Balance, ctx.Err()
			})
		}
		a, b := h.start("a"), h.start("b")
		h.Agree()
		key := h.fundedKeys(t, b, 1)[0]
		if got, err := slow.Call(t.Context(), a, key, nil); err != nil || *got != 5 {
			t.Errorf("%v, %v", got, err)
		}
	})
}
