//go:build process && linux && long

package sim

import (
	"cmp"
	"os"
	"testing"
)

// SIM_NODES overrides the size of the cluster.
func TestSimLargeCluster(t *testing.T) {
	runScenario(t, "crash-one", "--nodes", cmp.Or(os.Getenv("SIM_NODES"), "100"))
}

func TestSimExactTraceDependsOnlyOnSeed(t *testing.T) {
	trace := func(flags ...string) string {
		return runScenario(t, "crash-one", append([]string{"--exact", "--nodes", "5", "--duration", "20s"}, flags...)...)
	}
	first := trace()
	for range 2 {
		if again := trace(); again != first {
			t.Errorf("the same seed gave the traces %s and %s", first, again)
		}
	}
	if trace("--seed", "2") == first {
		t.Errorf("another seed gave the same trace %q", first)
	}
}
