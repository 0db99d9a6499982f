package entity_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// commitHook lets a test replace the next commit of an account.
type commitHook struct {
	store.Store
	next atomic.Pointer[func(apply func())]
}

func hookCommits(h *harness) *commitHook {
	s := &commitHook{Store: h.store}
	h.store = s
	return s
}

// failNext makes the next commit fail after it has called f. apply applies its transactions.
func (s *commitHook) failNext(f func(apply func())) { s.next.Store(&f) }

func (s *commitHook) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	isAccount := func(c store.Change) bool { return c.Entity.Kind == "account" }
	if !slices.ContainsFunc(txns, func(txn store.Txn) bool { return slices.ContainsFunc(txn.Changes, isAccount) }) {
		return s.Store.Commit(ctx, txns) // such as a node's periodic check
	}
	f := s.next.Swap(nil)
	if f == nil {
		return s.Store.Commit(ctx, txns)
	}
	(*f)(func() { _, _ = s.Store.Commit(context.WithoutCancel(ctx), txns) })
	return nil, store.ErrUnavailable
}

// The first run's commit fails, and is applied while the second run fails.
func TestFailedRerunAfterLateCommit(t *testing.T) {
	for name, c := range map[string]struct {
		fail func() error
		opts []rpc.CallOption
	}{
		"transient error": {func() error { return errors.New("no") }, []rpc.CallOption{rpc.IdempotencyKey("order")}},
		"panic":           {func() error { panic("no") }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			runDurable(t, func(t *testing.T, h *harness) {
				var late atomic.Pointer[func()]
				hookCommits(h).failNext(func(apply func()) { late.Store(&apply) })
				h.actions["book"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
					if a.Balance++; late.Load() != nil {
						return "", c.fail()
					}
					return "", nil
				}
				n := h.start("a")
				_, err := h.do.Call(t.Context(), n, "x", new("book"), c.opts...)
				wantError(t, err, rpc.Unavailable, "unknown")
				(*late.Load())()
				h.wantBalance(t, n, "x", 1)
			})
		})
	}
}

// The duplicate runs on the state that the original has changed, and fails with a transient error.
func TestConcurrentDuplicateGetsTheFirstReply(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.actions["book"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			if a.Balance++; a.Balance > 1 {
				return "", errors.New("sold out")
			}
			return "booked", nil
		}
		n := h.start("a")
		slowStore(h)
		var calls sync.WaitGroup
		for range 2 {
			calls.Go(func() {
				if got, err := h.do.Call(t.Context(), n, "x", new("book"), rpc.IdempotencyKey("order")); err != nil || *got != "booked" {
					t.Errorf("got %v, %v", got, err)
				}
			})
		}
		calls.Wait()
	})
}

// The owner commits and crashes, and the next owner cannot reach the store.
func TestRetryWithIdempotencyKeyReportsUnknownOutcome(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		hook := hookCommits(h)
		a, b := h.start("a"), h.start("b")
		h.Agree()
		key, applied := h.fundedKeys(t, b, 1)[0], make(chan struct{})
		hook.failNext(func(apply func()) {
			apply()
			h.faults.Set(faultstore.Faults{Down: true})
			close(applied)
		})
		var call sync.WaitGroup
		call.Go(func() {
			_, err := h.add.Call(t.Context(), a, key, new(1), rpc.IdempotencyKey("order"), rpc.Timeout(30*time.Second))
			wantError(t, err, rpc.Unavailable, "unknown")
		})
		<-applied
		h.Crash("b")
		call.Wait()
	})
}

func TestCachedReadAfterLostCommitReply(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		hook, show := hookCommits(h), serveShow(h)
		n := h.start("a")
		h.deposit(n, "x", 1)
		hook.failNext(func(apply func()) { apply() })
		h.deposit(n, "x", 1)
		if got, err := show.Call(t.Context(), n, "x", nil); err != nil || *got != 2 {
			t.Errorf("got %v, %v; want 2", *got, err)
		}
	})
}

func serveShow(h *harness) entity.Query[Account, struct{}, int] {
	show := entity.NewQuery[struct{}, int](h.kind, "Show", entity.CachedRead())
	h.extra = func(*node.Node) {
		show.Handle(h.host, func(_ *entity.Context, a *Account, _ *struct{}) (*int, error) { return &a.Balance, nil })
	}
	return show
}

func TestShortDeadlineDoesNotPostponeRefresh(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		show := serveShow(h)
		n := h.start("a")
		h.deposit(n, "x", 1)
		h.put(t, "x", 1, Account{Balance: 2})
		slowStore(h)
		time.Sleep(time.Minute)
		_, _ = show.Call(t.Context(), n, "x", nil, rpc.Timeout(roundTrip/2))
		if got, err := show.Call(t.Context(), n, "x", nil); err != nil || *got != 2 {
			t.Errorf("got %v, %v; want 2", *got, err)
		}
	})
}

func TestCachedReadIsRefreshedFromADistantStore(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		show := serveShow(h)
		n := h.start("a")
		h.deposit(n, "x", 1)
		h.put(t, "x", 1, Account{Balance: 2})
		h.faults.Set(faultstore.Faults{Latency: 150 * time.Millisecond})
		for _, want := range []int{1, 2} {
			time.Sleep(2 * time.Second)
			if got, err := show.Call(t.Context(), n, "x", nil); err != nil || *got != want {
				t.Errorf("got %v, %v; want %d", *got, err, want)
			}
		}
	})
}

// A node pays, loses the key and a conflict, and redirects the call. The new owner must learn that
// the payment has succeeded, although a second one would fail.
func TestIndependentCallOfRedirectedHandler(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		paid, moved := make(chan struct{}), make(chan struct{})
		h.actions["charge"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			if a.Balance--; a.Balance < 0 {
				return "", rpc.Errorf(rpc.FailedPrecondition, "no funds")
			}
			return "", nil
		}
		h.actions["buy"] = func(ctx *entity.Context, n *node.Node, a *Account) (string, error) {
			_, err := h.do.Call(ctx, n, "wallet", new("charge"), rpc.Independent(), rpc.IdempotencyKey(ctx.CallID()))
			if a.Balance++; n.Name() == "b" {
				close(paid)
				<-moved
			}
			return "", err
		}
		a, b := h.start("a"), h.start("b")
		h.Agree()
		key := h.fundedKeys(t, b, 1)[0]
		h.deposit(a, "wallet", 1)
		var call sync.WaitGroup
		call.Go(func() { h.act(t, a, key, "buy") })
		<-paid
		call.Go(func() { _ = h.Stop("b") })
		for ownedBy(b, key) {
			time.Sleep(10 * time.Millisecond)
		}
		h.put(t, key, 1, Account{Balance: 10})
		close(moved)
		call.Wait()
		h.wantBalance(t, a, key, 11)
	})
}

func TestRemovedExpiryDeletesNothing(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.deposit(h.start("old"), "x", 1)
		h.Crash("old")
		upgraded := newDurableHarness(t)
		upgraded.store = h.store
		h.Setup = func(n *node.Node) { upgraded.serve(n) }
		n := h.start("new")
		time.Sleep(50 * time.Second)
		h.deposit(n, "x", 1)
		time.Sleep(20 * time.Second)
		if got := h.deposit(n, "x", 1); got != 3 {
			t.Errorf("balance %d; want 3", got)
		}
	}, entity.Expire(time.Minute))
}

func TestRetryPolicyOutlastsTransientErrors(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		var runs atomic.Int64
		flaky := entity.NewMethod[struct{}, struct{}](h.kind, "Flaky", rpc.Idempotent())
		h.extra = func(*node.Node) {
			flaky.Handle(h.host, func(*entity.Context, *Account, *struct{}) (*struct{}, error) {
				if runs.Add(1) < 3 {
					return nil, rpc.Errorf(rpc.Unavailable, "not now").After(time.Millisecond)
				}
				return nil, nil
			})
		}
		if _, err := flaky.Call(t.Context(), h.start("a"), "x", nil); err != nil {
			t.Errorf("%v after %d runs", err, runs.Load())
		}
	})
}

// conflicting fails all commits but every fourth with a conflict.
type conflicting struct {
	store.Store
	commits atomic.Int64
}

func (s *conflicting) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	if s.commits.Add(1)%4 == 0 {
		return s.Store.Commit(ctx, txns)
	}
	return slices.Repeat([]store.Outcome{{Err: store.ErrConflict}}, len(txns)), nil
}

// A call may be rolled back a second time before its goroutine has noticed the first.
func TestRapidRollbacks(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.store = &conflicting{Store: h.store}
		n := h.start("a")
		var callers sync.WaitGroup
		for range 20 {
			callers.Go(func() {
				for range 50 {
					if _, err := h.add.Call(t.Context(), n, "x", new(1)); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		callers.Wait()
		h.wantBalance(t, n, "x", 1000)
	})
}

func TestDuplicateThatWouldBeTooLargeGetsTheFirstReply(t *testing.T) {
	runDurable(t, func(t *testing.T, h *harness) {
		h.actions["grow"] = func(_ *entity.Context, _ *node.Node, a *Account) (string, error) {
			time.Sleep(time.Second) // both have looked for a result by then
			a.Log = map[string]int{strings.Repeat("x", len(a.Log)*store.MaxTxnSize): 1}
			return "", nil
		}
		n := h.start("a")
		var calls sync.WaitGroup
		for range 2 {
			calls.Go(func() {
				if _, err := h.do.Call(t.Context(), n, "x", new("grow"), rpc.IdempotencyKey("k")); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
	})
}
