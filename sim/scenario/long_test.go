//go:build long

package scenario

import (
	"slices"
	"testing"
)

func TestShippedOthers(t *testing.T) {
	for _, name := range Names() {
		if !slices.Contains(brief, name) {
			t.Run(name, func(t *testing.T) { shippedHolds(t, name) })
		}
	}
}

// TestPlanted checks that each planted bug breaks an invariant that is meant to detect it.
func TestPlanted(t *testing.T) {
	plantedBreaks(t, map[string]string{
		"":                   "",
		"stale-table":        InvAgreement,
		"serve-foreign":      InvOwnership,
		"retry-ambiguous":    InvOnce,
		"no-refutation":      InvAlive,
		"let-in-unreachable": InvReach,
	})
}

// TestPlantedInShipped checks that scenarios fail with the bugs that they are about.
func TestPlantedInShipped(t *testing.T) {
	for name, test := range map[string]struct{ bug, broken string }{
		"tcp-only":      {"packets-only", InvAlive},
		"ghosts":        {"heal-one", InvExpect},
		"udp-only":      {"trust-gossip", InvBlocked},
		"frozen-leaver": {"forget-left", InvGrave},
	} {
		s, err := Shipped(name)
		if err != nil {
			t.Fatal(err)
		}
		s.Plant = []string{test.bug}
		if broken := brokenBy(t, s, test.broken); !slices.ContainsFunc(broken, func(b Broken) bool { return b.Invariant == test.broken }) {
			t.Errorf("%s: %s does not break with %s", name, test.broken, test.bug)
		}
	}
}

// The random scenarios with many dead members find a node that looks for one member at a time.
// About every third of them does.
func TestPlantedInRandomGhosts(t *testing.T) {
	for seed := uint64(ghostsAt); seed < 40*ghostsEvery; seed += ghostsEvery {
		s := Random(seed)
		s.Plant = []string{"heal-one"}
		r, err := Run(s, Options{StopAtBroken: true})
		if err != nil {
			t.Fatal(seed, err)
		}
		if r.Broke(InvExpect) {
			return
		}
	}
	t.Error("none of 40 has found it")
}
