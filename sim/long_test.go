//go:build long

package sim_test

import (
	"testing"

	"github.com/meshnode/meshnode/sim"
)

func TestPlainDurableCallCrashLimitOtherCombinations(t *testing.T) {
	t.Run("boxes", func(t *testing.T) { checkPlainCrashLimit(t, (*sim.Cluster).Crash, true) })
	t.Run("no boxes", func(t *testing.T) { checkPlainCrashLimit(t, crashAndBoot, false) })
}
