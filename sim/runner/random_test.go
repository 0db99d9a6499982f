package runner

import (
	"errors"
	"os"
	"strconv"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/scenario"
)

// TestRandomHolds checks that all invariants hold in the first random scenarios without entities. FUZZ=N runs N of them.
// The step sim of .ci/run runs more.
func TestRandomHolds(t *testing.T) {
	count := testkit.Size[uint64](1, 10)
	if text := os.Getenv("FUZZ"); text != "" {
		count, _ = strconv.ParseUint(text, 10, 64)
	}
	for seed := uint64(1); count > 0; seed++ {
		s := scenario.Random(seed)
		r, err := Run(scaled(s), Options{})
		if s.NeedsEntities() {
			if !errors.Is(err, ErrNoEntities) {
				t.Fatalf("seed %d has entities, but the run without their workload returns %v", seed, err)
			}
			t.Logf("seed %d has entities; the tests of entity/internal/simworkload run such scenarios", seed)
			continue
		}
		if err != nil {
			t.Fatal(seed, err)
		}
		count--
		for _, b := range r.Broken {
			t.Errorf("seed %d: %s at %.3f (%d times): %s", seed, b.Invariant, b.AtS, b.Count, b.Detail)
		}
	}
}
