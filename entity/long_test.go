//go:build long

package entity_test

import (
	"os"
	"strconv"
	"testing"
)

// seeds is how many seeds run. The record in docs/entities.md is of ENTITY_SEEDS=200.
func seeds() uint64 {
	if n, err := strconv.ParseUint(os.Getenv("ENTITY_SEEDS"), 10, 64); err == nil {
		return n
	}
	return 10
}

func TestStoredStateSurvivesCrashesManySeeds(t *testing.T) {
	storedStateSurvivesCrashes(t, 1, 1+seeds())
}
