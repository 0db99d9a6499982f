package membership

import (
	"strings"
	"testing"
	"time"
)

// A pause shows by the clock alone, before any goroutine has noticed it.
func TestOverslept(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		a := pairOf(h, "a", "b")[0]
		bound := a.tune.pauseBound()
		for range 50 {
			h.pass(bound / 7)
			if a.Overslept(time.Now()) || a.Overslept(time.Now().Add(bound/2)) {
				t.Fatal("a short pause counts, or none at all")
			}
			if !a.Overslept(time.Now().Add(bound + time.Millisecond)) {
				t.Fatal("a long pause does not count")
			}
		}
	})
}

// While a process stands still, the address of its only other member goes to another cluster.
func TestThawedJoinsNoStranger(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		ours := pairOf(h, "a", "b")
		stale, _ := ours[0].Snapshot().Find("b")
		theirs := strangersAt(t, h, ours[1], ours[:1])
		if ours[0].replaced([]Member{stale}) {
			t.Error("it stops")
		}
		h.pass(time.Second)
		agree(t, time.Second, ours[:1], "a")
		agree(t, time.Second, theirs, "x", "y")
	})
}

// A node has lost its only other member, and looks for it at its address. The cluster that has the
// address now must not take that for a new node which wants to join.
func TestLoneSurvivorStaysApart(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		ours := pairOf(h, "a", "b")
		theirs := strangersAt(t, h, ours[1], ours[:1])
		theirs[1].AddCandidate(ours[0].addr, 0) // as after a packet from there
		h.pass(10 * time.Second)
		agree(t, time.Second, ours[:1], "a")
		agree(t, time.Second, theirs, "x", "y")
		if logs := theirs[1].logs.String(); !strings.Contains(logs, ErrStranger.Error()) {
			t.Errorf("it does not say why:\n%s", logs)
		}
	})
}

// strangersAt crashes a member, and later starts a cluster of x and y, with y at its address.
func strangersAt(t *testing.T, h *harness, lost *testNode, survivors []*testNode) []*testNode {
	lost.crash()
	agree(t, time.Minute, survivors, "a")
	h.pass(Local.tuning().deadTime + time.Second) // gossip to the dead is over
	survivors[0].forgetTheDead()
	x := h.start("x")
	y := h.open(h.config("y", x.seed()), lost.addr)
	y.mustJoin()
	return []*testNode{x, y}
}
