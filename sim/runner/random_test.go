package runner

import (
	"os"
	"strconv"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/scenario"
)

// TestRandomHolds checks that all invariants hold in random scenarios. FUZZ=N runs the first N. The
// step sim of .ci/run runs more.
func TestRandomHolds(t *testing.T) {
	n := testkit.Size[uint64](1, 10)
	if text := os.Getenv("FUZZ"); text != "" {
		n, _ = strconv.ParseUint(text, 10, 64)
	}
	randomHold(t, n)
}

// randomHold runs the random scenarios of the seeds from 1 to n.
func randomHold(t *testing.T, n uint64) {
	for seed := uint64(1); seed <= n; seed++ {
		r, err := Run(scaled(scenario.Random(seed)), Options{})
		if err != nil {
			t.Fatal(seed, err)
		}
		for _, b := range r.Broken {
			t.Errorf("seed %d: %s at %.3f (%d times): %s", seed, b.Invariant, b.AtS, b.Count, b.Detail)
		}
	}
}

// BenchmarkRandom runs the first six scenarios that meshnode sim fuzz draws.
func BenchmarkRandom(b *testing.B) {
	var virtual float64
	for b.Loop() {
		for seed := range uint64(6) {
			r, err := Run(scenario.Random(seed+1), Options{})
			if err != nil {
				b.Fatal(err)
			}
			virtual += r.VirtualS
		}
	}
	b.ReportMetric(virtual/b.Elapsed().Seconds(), "virtual-s/s")
}

// MISTAKE_SEEDS sets the number of scenarios.
func TestOperatorMistakesLoseNoWrite(t *testing.T) {
	seeds, err := strconv.Atoi(os.Getenv("MISTAKE_SEEDS"))
	if err != nil {
		seeds = testkit.Size(1, 20)
	}
	for i := range uint64(seeds) {
		s := scenario.Random(10*i + 3)
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			result, err := Run(s, Options{})
			if err != nil || !s.Workload.Durable {
				t.Fatalf("durable: %t, %v", s.Workload.Durable, err)
			}
			for _, v := range result.Broken {
				t.Errorf("%+v", v)
			}
		})
	}
}
