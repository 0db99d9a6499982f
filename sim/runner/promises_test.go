package runner

import (
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/scenario"
)

// The mutants in promises.yaml and options.yaml rely on this search, from its first seed on.
func TestMeshKeepsItsPromises(t *testing.T) {
	for seed := range testkit.Size[uint64](2, 100) {
		result, err := Run(scenario.RandomMesh(seed+1), Options{StopOnViolation: true})
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range result.Broken {
			t.Fatalf("seed %d broke %s: %s", result.Seed, v.Invariant, v.Detail)
		}
	}
}
