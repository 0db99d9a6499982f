package entity_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func TestEntitiesKeepTheirState(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		a, b := l.start("a"), l.start("b")
		for i, n := range []*node.Node{a, b, a} {
			for _, key := range []string{"alice", "bob", ""} {
				if got := l.adds(n, key, 5); got != 5*(i+1) {
					t.Errorf("%q: %d after %d calls", key, got, i+1)
				}
			}
		}
	})
}

// Many calls for few entities lose no change, although handlers lock nothing and return their
// state.
func TestOneCallAtATime(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		a, b := l.start("a"), l.start("b")
		var calls sync.WaitGroup
		for i := range 64 {
			calls.Go(func() {
				for j := range 50 {
					l.adds([]*node.Node{a, b}[i%2], fmt.Sprint(j%3), 1)
				}
			})
		}
		calls.Wait()
		sum := l.adds(a, "0", 0) + l.adds(a, "1", 0) + l.adds(b, "2", 0)
		if sum != 64*50 {
			t.Errorf("%d changes of %d", sum, 64*50)
		}
	})
}

// Calls wait in the order in which they came. Too many are refused, and those whose time is up
// leave.
func TestMailbox(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t, entity.Mailbox(3))
		began, release := make(chan struct{}), make(chan struct{})
		var order []string
		for _, name := range []string{"first", "second", "third"} {
			l.acts[name] = func(*entity.Context, *node.Node, *Account) (string, error) {
				order = append(order, name)
				return "", nil
			}
		}
		l.acts["wait"] = func(*entity.Context, *node.Node, *Account) (string, error) { close(began); <-release; return "", nil }
		n := l.start("a")
		do := func(ctx context.Context, what string) <-chan error {
			ended := make(chan error, 1)
			go func() {
				_, err := l.do.Call(ctx, n, "x", &what)
				ended <- err
			}()
			return ended
		}
		waiting := func(want int) {
			testkit.Eventually(t, patience, "calls wait", func() bool { return l.host.Waiting("account", "x") == want })
		}
		ctx := t.Context()
		calls := []<-chan error{do(ctx, "wait")}
		testkit.Await(t, patience, "the first call", began)
		calls = append(calls, do(ctx, "first"))
		waiting(1)
		brief, cancel := context.WithCancel(ctx)
		gone := do(brief, "second")
		waiting(2)
		calls = append(calls, do(ctx, "third"))
		waiting(3)
		if err := testkit.Await(t, patience, "a refusal", do(ctx, "first")); rpc.CodeOf(err) != rpc.ResourceExhausted {
			t.Errorf("a full mailbox: %v", err)
		}
		cancel()
		if err := testkit.Await(t, patience, "the canceled call", gone); rpc.CodeOf(err) != rpc.Canceled {
			t.Errorf("canceled: %v", err)
		}
		waiting(2)
		if got := l.adds(n, "y", 1); got != 1 { // others go on
			t.Errorf("got %d", got)
		}
		close(release)
		for _, c := range calls {
			if err := testkit.Await(t, patience, "a call", c); err != nil {
				t.Error(err)
			}
		}
		if !slices.Equal(order, []string{"first", "third"}) {
			t.Errorf("order %v", order)
		}
	})
}

// An entity that calls itself, directly or through another, gets an error at once.
func TestCircles(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		call := func(what, key string) func(ctx *entity.Context, n *node.Node, _ *Account) (string, error) {
			return func(ctx *entity.Context, n *node.Node, _ *Account) (string, error) {
				bounded, cancel := context.WithTimeout(ctx, patience)
				defer cancel()
				got, err := l.do.Call(bounded, n, key, &what)
				if err != nil {
					return "", err
				}
				return ctx.Key() + *got, nil
			}
		}
		l.acts["end"] = func(ctx *entity.Context, _ *node.Node, _ *Account) (string, error) { return ctx.Key(), nil }
		l.acts["self"] = call("end", "a")
		l.acts["to b"] = call("to a", "b")
		l.acts["to a"] = call("end", "a")
		l.acts["to c"] = call("b and c", "b")
		l.acts["b and c"] = call("end", "c")
		n := l.start("a")
		for what, want := range map[string]string{
			"self": "account/a would wait for itself: account/a → account/a",
			"to b": "account/a → account/b → account/a",
			"to c": "",
		} {
			got, err := l.do.Call(t.Context(), n, "a", &what)
			if want == "" {
				if err != nil || *got != "abc" {
					t.Errorf("%s: %v, %v", what, got, err)
				}
				continue
			}
			if rpc.CodeOf(err) != rpc.FailedPrecondition || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v", what, err)
			}
		}
	})
}

// A call without a key is refused.
func TestKeyIsNeeded(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		n := l.start("a")
		plain := rpc.NewMethod[int, Account](l.add.Name())
		if _, err := plain.Call(t.Context(), n, nil); rpc.CodeOf(err) != rpc.InvalidArgument {
			t.Error(err)
		}
	})
}
