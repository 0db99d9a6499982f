package gossip

import (
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/internal/swim"
)

// When most members fail at once, the survivors sweep all members instead of waiting for SWIM's
// probes.
func TestMassLoss(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, membership.LAN, testkit.Size(20, 40))
		live, gone := nodes[:4], nodes[4:]
		for _, n := range gone {
			n.crash()
		}
		start := time.Now()
		waitMembers(t, 100*time.Second, live, names[:4]...)
		t.Logf("%d members were lost: the other 4 agree after %v", len(gone), time.Since(start))
	})
}

// A sweep suspects exactly the members that answer neither by UDP nor by TCP.
func TestSweep(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		nodes, names := startMany(h, membership.LAN, 5)
		nodes[4].crash()
		others := nodes[0].roster.Members()
		nodes[0].sweep(slices.DeleteFunc(others, func(m membership.Member) bool { return m.Name == names[0] }))
		eventually(t, time.Second, "the member that is gone is suspect, and only that one", func() bool {
			states, err := nodes[0].list.LocalState(t.Context())
			return err == nil && !slices.ContainsFunc(states, func(s swim.Node) bool {
				return (s.Health == membership.HealthSuspect) != (s.Name == names[4])
			})
		})
	})
}
