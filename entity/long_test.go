//go:build long

package entity_test

import (
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/simulation/faultinject"
)

// seeds is how many seeds run. The record in docs/entities.md is of ENTITY_SEEDS=200.
func seeds() uint64 {
	if n, err := strconv.ParseUint(os.Getenv("ENTITY_SEEDS"), 10, 64); err == nil {
		return n
	}
	return 10
}

func TestManyMovesLoseNothing(t *testing.T) { movesLoseNothing(t, 1, 1+seeds()) }

func TestManyStoredOutliveCrashes(t *testing.T) { storedOutlivesCrashes(t, 1, 1+seeds()) }

// Each planted bug loses calls, makes them fail, or leaves an entity at two nodes. Without one, the
// same calls find nothing.
func TestPlantedInMoves(t *testing.T) {
	for name, planted := range map[string]struct {
		bugs  faultinject.Bugs
		pause time.Duration // that a call takes
	}{
		"activation by a stale table": {faultinject.Bugs{ServeForeign: true}, 50 * time.Millisecond},
		"nothing":                     {pause: 50 * time.Millisecond},
		"nothing, and long calls":     {pause: 1500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			if planted.bugs == (faultinject.Bugs{}) {
				for _, fault := range faultsOfMoves(t, 0, planted.pause, planted.bugs) {
					t.Error(fault)
				}
				return
			}
			for seed := range uint64(20) {
				if faults := faultsOfMoves(t, seed, planted.pause, planted.bugs); len(faults) > 0 {
					t.Logf("seed %d: %d faults, such as %s", seed, len(faults), faults[0])
					return
				}
			}
			t.Error("nothing was found")
		})
	}
}
