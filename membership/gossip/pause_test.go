package membership

import (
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
