package simworkload

import (
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/runner"
	"github.com/meshnode/meshnode/sim/scenario"
)

// TestRandomEntities runs the first random scenarios with in-memory entities. ENTITY_SEEDS sets how many.
// `meshnode sim fuzz --runs 1 --seed N` repeats and shrinks the subtest N.
func TestRandomEntities(t *testing.T) {
	count := testkit.Size[uint64](1, 10)
	if n, err := strconv.ParseUint(os.Getenv("ENTITY_SEEDS"), 10, 64); err == nil {
		count = n
	}
	for seed := uint64(1); count > 0; seed++ {
		s := scenario.Random(seed)
		if isInMemory := s.Workload.Entities && !s.Workload.Durable; !isInMemory {
			continue
		}
		count--
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, err := runner.Run(s, runner.Options{Entities: New})
			if err != nil {
				t.Fatal(err)
			}
			for _, b := range r.Broken {
				t.Errorf("%s at %.3f (%d times): %s", b.Invariant, b.AtS, b.Count, b.Detail)
			}
			for _, c := range r.Checked {
				if c.Times == 0 && (c.Invariant == runner.WritesSurvive || c.Invariant == runner.OneCopy || c.Invariant == runner.StopsCleanly) {
					t.Errorf("%s was never checked", c.Invariant)
				}
			}
		})
	}
}
