package membership

import (
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// When most members are lost at once, gossip goes to the dead and probes take their turn. The
// others look at all members then, so nobody keeps one that is gone.
func TestMassLoss(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, testkit.Size(20, 40))
		live, gone := nodes[:4], nodes[4:]
		for _, n := range gone {
			n.crash()
		}
		start := time.Now()
		agree(t, 100*time.Second, live, names[:4]...)
		t.Logf("%d members were lost: the other 4 agree after %v", len(gone), time.Since(start))
	})
}

// A sweep suspects whom neither packets nor connections reach, and nobody else.
func TestSweep(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, LAN, 5)
		nodes[4].crash()
		others := nodes[0].roster.members()
		nodes[0].sweep(slices.DeleteFunc(others, func(m Member) bool { return m.Name == names[0] }))
		eventually(t, time.Second, "the member that is gone is suspect, and only that one", func() bool {
			states, err := nodes[0].localStates(t.Context())
			return err == nil && !slices.ContainsFunc(states, func(s nodeState) bool {
				return (s.Health == HealthSuspect) != (s.Name == names[4])
			})
		})
	})
}
