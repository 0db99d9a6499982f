package node

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// owned applies the changes that a hook receives, and checks that each starts from the previous
// one's table.
type owned struct {
	mu      sync.Mutex
	last    OwnershipChange
	calls   int
	holds   map[uint32]bool
	problem error
}

func (o *owned) apply(name string, c OwnershipChange) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.holds == nil {
		o.holds = make(map[uint32]bool)
	}
	if o.calls > 0 && c.OldFingerprint != o.last.NewFingerprint {
		o.problem = fmt.Errorf("change %d begins with %v, the one before ended with %v", o.calls, c.OldFingerprint, o.last.NewFingerprint)
	}
	for _, m := range c.Gained {
		if o.holds[m.Partition] {
			o.problem = fmt.Errorf("gained %+v; had it: %v", m, o.holds[m.Partition])
		}
		o.holds[m.Partition] = true
	}
	for _, m := range c.Lost {
		if m.From != name || !o.holds[m.Partition] {
			o.problem = fmt.Errorf("lost %+v; had it: %v", m, o.holds[m.Partition])
		}
		delete(o.holds, m.Partition)
	}
	o.last = c
	o.calls++
}

// has waits until the hook's partitions match the node's table.
func (o *owned) has(t *testing.T, n *Node) {
	t.Helper()
	testkit.EventuallyNoError(t, waitTimeout, "the hook's view of "+n.Name(), func() error {
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.problem != nil {
			t.Fatal(o.problem)
		}
		want := n.ClusterTable().Owned(n.Name())
		if len(want) != len(o.holds) || slices.ContainsFunc(want, func(p uint32) bool { return !o.holds[p] }) {
			return fmt.Errorf("%d partitions, want %d", len(o.holds), len(want))
		}
		return nil
	})
}

func TestOnOwnership(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.build(l.config("a"))
		var early, late owned
		a.OnOwnership("lab", func(c OwnershipChange) { early.apply("a", c) })
		a.OnOwnership("lab", func(OwnershipChange) { panic("of a hook") })
		if err := a.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		l.nodes = append(l.nodes, a)
		early.has(t, a)
		b, c := l.start("b"), l.start("c")
		agree(t, a, b, c)
		early.has(t, a)
		a.OnOwnership("lab", func(c OwnershipChange) { late.apply("a", c) })
		late.has(t, a)
		if err := c.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		agree(t, a, b)
		early.has(t, a)
		late.has(t, a)
		if got := a.Stats(); got["panics"] == 0 || got["table_changes"] < 3 || got["moved_partitions"] == 0 || got["lost_partitions"] == 0 {
			t.Errorf("counted: %v", got)
		}
		history := coreOf(a).router.History()
		last := history[len(history)-1]
		early.mu.Lock()
		if c := early.last; !slices.Equal(c.Left, []string{"c"}) || len(c.Joined) != 0 || len(c.Changed) != 0 {
			t.Errorf("the hook was told that %v joined, %v left, %v changed", c.Joined, c.Left, c.Changed)
		}
		early.mu.Unlock()
		if !slices.Equal(last.Left, []string{"c"}) || last.Moved < last.Required || last.Required == 0 || last.New != a.ClusterTable().Fingerprint().String() {
			t.Errorf("the last change: %+v", last)
		}
		// A leaving node's hook is notified of the loss of all partitions before Stop returns.
		if err := a.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		if len(early.holds) != 0 || len(late.holds) != 0 {
			t.Errorf("after Stop the hooks hold %d and %d partitions", len(early.holds), len(late.holds))
		}
	})
}

// Tables that arrive while a hook runs are combined into one change.
func TestOwnershipIsCoalesced(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		a := l.start("a")
		var o owned
		entered, proceed := make(chan struct{}, 100), make(chan struct{})
		a.OnOwnership("lab", func(c OwnershipChange) {
			entered <- struct{}{}
			<-proceed
			o.apply("a", c)
		})
		await(t, "the hook", entered)
		nodes := []*Node{a}
		for _, name := range []string{"b", "c", "d", "e"} {
			nodes = append(nodes, l.start(name))
			agree(t, nodes...)
		}
		close(proceed)
		o.has(t, a)
		o.mu.Lock()
		defer o.mu.Unlock()
		if o.calls != 2 {
			t.Errorf("%d calls, want 2: what was, and all the rest", o.calls)
		}
	})
}
