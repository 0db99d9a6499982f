package simworkload

import (
	"os"
	"strconv"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/runner"
	"github.com/meshnode/meshnode/sim/scenario"
)

// BenchmarkRandom runs the first six scenarios that meshnode sim fuzz draws.
func BenchmarkRandom(b *testing.B) {
	var virtual float64
	for b.Loop() {
		for seed := range uint64(6) {
			r, err := runner.Run(scenario.Random(seed+1), runner.Options{Entities: New})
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
			result, err := runner.Run(s, runner.Options{Entities: New})
			if err != nil || !s.Workload.Durable {
				t.Fatalf("durable: %t, %v", s.Workload.Durable, err)
			}
			for _, v := range result.Broken {
				t.Errorf("%+v", v)
			}
		})
	}
}
