//go:build long && !race

package simworkload

// The race detector makes wazero's compiler 40 times slower.

import (
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/exact"
)

// The built-in store adds Raft's random timeouts, random ids and the simulated disks.
func TestReplayWithBuiltinStore(t *testing.T) {
	cache := t.TempDir()
	p, err := exact.Build(t.Context(), exact.BuildConfig{Module: Module, Package: "./internal/simworkload/testdata/store", Cache: cache})
	if err != nil {
		t.Fatal(err)
	}
	simulate := func(seed uint64) string {
		t.Helper()
		var stdout, stderr strings.Builder
		err := exact.Run(t.Context(), p, exact.RunConfig{Seed: seed, Stdout: &stdout, Stderr: &stderr, Cache: cache})
		if commits := strings.Count(stdout.String(), "committed"); err != nil || commits < 250 {
			t.Fatalf("%d commits, %v\n%s", commits, err, &stderr)
		}
		return stdout.String()
	}
	first := simulate(1)
	if again := simulate(1); again != first {
		t.Fatalf("the second run differs, from this line on: %s", testkit.FirstDifference(first, again))
	}
	if simulate(2) == first {
		t.Error("another seed gives the same trace")
	}
}
