package entity_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestEntitiesKeepTheirState(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		a, b := h.start("a"), h.start("b")
		for i, n := range []*node.Node{a, b, a} {
			for _, key := range []string{"alice", "bob", ""} {
				if got := h.deposit(n, key, 5); got != 5*(i+1) {
					t.Errorf("%q: %d after %d calls", key, got, i+1)
				}
			}
		}
	})
}

// Many calls for few entities lose no change, although handlers lock nothing and return their
// state.
func TestOneCallAtATime(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		a, b := h.start("a"), h.start("b")
		var calls sync.WaitGroup
		for i := range 64 {
			calls.Go(func() {
				for j := range 50 {
					h.deposit([]*node.Node{a, b}[i%2], fmt.Sprint(j%3), 1)
				}
			})
		}
		calls.Wait()
		sum := h.deposit(a, "0", 0) + h.deposit(a, "1", 0) + h.deposit(b, "2", 0)
		if sum != 64*50 {
			t.Errorf("%d changes of %d", sum, 64*50)
		}
	})
}

// Calls are queued in arrival order. Excess calls are rejected, and expired ones leave the queue.
func TestMailbox(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t, entity.Mailbox(3))
		began, release := make(chan struct{}), make(chan struct{})
		var order []string
		for _, name := range []string{"first", "second", "third"} {
			h.actions[name] = func(*entity.Context, *node.Node, *Account) (string, error) {
				order = append(order, name)
				return "", nil
			}
		}
		h.actions["wait"] = func(*entity.Context, *node.Node, *Account) (string, error) { close(began); <-release; return "", nil }
		n := h.start("a")
		do := func(ctx context.Context, what string) <-chan error {
			ended := make(chan error, 1)
			go func() {
				_, err := h.do.Call(ctx, n, "x", &what)
				ended <- err
			}()
			return ended
		}
		ctx := t.Context()
		calls := []<-chan error{do(ctx, "wait")}
		testkit.Await(t, timeout, "the first call", began)
		calls = append(calls, do(ctx, "first"))
		synctest.Wait()
		brief, cancel := context.WithCancel(ctx)
		gone := do(brief, "second")
		synctest.Wait()
		calls = append(calls, do(ctx, "third"))
		synctest.Wait()
		if err := testkit.Await(t, timeout, "a refusal", do(ctx, "first")); rpc.CodeOf(err) != rpc.ResourceExhausted {
			t.Errorf("a full mailbox: %v", err)
		}
		cancel()
		if err := testkit.Await(t, timeout, "the canceled call", gone); rpc.CodeOf(err) != rpc.Canceled {
			t.Errorf("canceled: %v", err)
		}
		synctest.Wait()
		if got := h.deposit(n, "y", 1); got != 1 { // others go on
			t.Errorf("got %d", got)
		}
		close(release)
		for _, c := range calls {
			if err := testkit.Await(t, timeout, "a call", c); err != nil {
				t.Error(err)
			}
		}
		if !slices.Equal(order, []string{"first", "third"}) {
			t.Errorf("order %v", order)
		}
	})
}

// A call without a key is refused.
func TestCallWithoutKeyIsRejected(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newHarness(t)
		n := h.start("a")
		plain := rpc.NewMethod[int, Account](h.add.Name())
		if _, err := plain.Call(t.Context(), n, nil); rpc.CodeOf(err) != rpc.InvalidArgument {
			t.Error(err)
		}
	})
}
