package runner

import (
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
)

// quickScenarios are the shipped scenarios that run with the other tests, because they take little
// time. The others run with -tags long. The step sim of .ci/run runs them all.
var quickScenarios = []string{"many-services", "name-conflict"}

// TestShipped checks that all invariants hold in shipped scenarios.
func TestShipped(t *testing.T) {
	for _, name := range quickScenarios {
		t.Run(name, func(t *testing.T) { shippedHolds(t, name) })
	}
}

func TestShippedHaveStories(t *testing.T) {
	for _, name := range scenario.Names() {
		if s, err := scenario.Shipped(name); err != nil || s.Name != name || s.Story == "" {
			t.Errorf("%s: %+v, %v", name, s, err)
		}
	}
}

func shippedHolds(t *testing.T, name string) {
	s, err := scenario.Shipped(name)
	if err != nil {
		t.Fatal(err)
	}
	r, err := Run(scaled(s), Options{})
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range r.Broken {
		t.Errorf("%s at %.3f (%d times): %s", b.Invariant, b.AtS, b.Count, b.Detail)
	}
	u := r.Summary
	det, conv := "-", "-"
	if u.DetectionS != nil {
		det = sprint(u.DetectionS)
	}
	if u.ConvergenceS != nil {
		conv = sprint(u.ConvergenceS)
	}
	t.Logf("%.0f s in %.2f s; join %.2f, detect %s, converge %s, fp %d, avail %.5f of %d, p50 %.2f p99 %.2f max %.1f ms, moved %d/%d, failovers %d, gossip %.0f B/s, codes %v",
		r.VirtualS, r.WallS, u.JoinS, det, conv, u.FalsePositives, u.Availability, u.Calls, u.P50Ms, u.P99Ms, u.MaxMs, u.MovedPartitions, u.MovedRequired, u.Failovers, u.GossipBytesPerNode, u.ByCode)
}
