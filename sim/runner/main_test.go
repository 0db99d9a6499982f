package runner

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/scenario"
)

func TestMain(m *testing.M) {
	os.Exit(testkit.RunSimulations(m, 5*time.Second))
}

// scaled reduces the call rate and the table size of s, except in the long tests.
func scaled(s *scenario.Scenario) *scenario.Scenario {
	s.Workload.Rate /= testkit.Size(5.0, 1)
	s.Partitions = testkit.Size(1024, s.Partitions)
	return s
}
