package gossip

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/membership/member"
)

// Paused depends only on the clock, not on a goroutine having run.
func TestPaused(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		a := startPair(h, "a", "b")[0]
		bound := a.tune.MaxPause()
		for range 50 {
			h.sleep(bound / 7)
			if a.Paused(time.Now()) || a.Paused(time.Now().Add(bound/2)) {
				t.Fatal("a short pause counts, or none at all")
			}
			if !a.Paused(time.Now().Add(bound + time.Millisecond)) {
				t.Fatal("a long pause does not count")
			}
		}
	})
}

// While a process is paused, the address of its only peer is reassigned to another cluster.
func TestResumedNodeDoesNotJoinForeignCluster(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T, h *harness) {
		ours := startPair(h, "a", "b")
		stale, _ := ours[0].Snapshot().Find("b")
		theirs := startForeignCluster(t, h, ours[1], ours[:1])
		if ours[0].discovery.Replaced([]member.Info{stale}) {
			t.Error("it stops")
		}
		h.sleep(time.Second)
		waitMembers(t, time.Second, ours[:1], "a")
		waitMembers(t, time.Second, theirs, "x", "y")
	})
}
