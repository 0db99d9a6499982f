//go:build long

package runner

import (
	"slices"
	"testing"

	"github.com/meshnode/meshnode/internal/simulation/scenario"
)

func TestShippedOthers(t *testing.T) {
	for _, name := range scenario.Names() {
		if !slices.Contains(quickScenarios, name) {
			t.Run(name, func(t *testing.T) { shippedHolds(t, name) })
		}
	}
}

// TestPlanted checks that each planted bug breaks an invariant that is meant to detect it.
func TestPlanted(t *testing.T) {
	plantedBreaks(t, map[string]string{
		"":                   "",
		"stale-table":        invAgreement,
		"serve-foreign":      invOwnership,
		"retry-ambiguous":    invOnce,
		"no-refutation":      invAlive,
		"let-in-unreachable": invReach,
	})
}

// TestPlantedInShipped checks that scenarios fail with the bugs that they are about.
func TestPlantedInShipped(t *testing.T) {
	for name, test := range map[string]struct{ bug, broken string }{
		"tcp-only":      {"packets-only", invAlive},
		"ghosts":        {"heal-one", invExpect},
		"udp-only":      {"trust-gossip", invBlocked},
		"frozen-leaver": {"forget-left", invNoResurrection},
	} {
		s, err := scenario.Shipped(name)
		if err != nil {
			t.Fatal(err)
		}
		s.Plant = []string{test.bug}
		if broken := violationsOf(t, s, test.broken); !slices.ContainsFunc(broken, func(b scenario.Violation) bool { return b.Invariant == test.broken }) {
			t.Errorf("%s: %s does not break with %s", name, test.broken, test.bug)
		}
	}
}

// About a third of the random mass-failure scenarios detect the bug "heal-one".
func TestPlantedInRandomMassFailure(t *testing.T) {
	for seed := uint64(massFailureAt); seed < 40*massFailureEvery; seed += massFailureEvery {
		s := scenario.Random(seed)
		s.Plant = []string{"heal-one"}
		r, err := Run(s, Options{StopOnViolation: true})
		if err != nil {
			t.Fatal(seed, err)
		}
		if r.Violated(invExpect) {
			return
		}
	}
	t.Error("none of 40 has found it")
}

// scenario.Random returns a mass failure if seed%massFailureEvery == massFailureAt.
const massFailureAt, massFailureEvery = 27, 30
