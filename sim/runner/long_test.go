//go:build long

package runner

import (
	"slices"
	"testing"

	"github.com/meshnode/meshnode/sim/scenario"
)

func TestShippedOthers(t *testing.T) {
	for _, name := range scenario.Names() {
		if !slices.Contains(quickScenarios, name) {
			t.Run(name, func(t *testing.T) { shippedHolds(t, name) })
		}
	}
}
