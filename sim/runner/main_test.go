package runner

import (
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/scenario"
)

func TestMain(m *testing.M) {
	// A small cluster in virtual time rarely has two runnable goroutines, so further processors only
	// spin. The long tests use all of them, to cover parallel execution.
	runtime.GOMAXPROCS(testkit.Size(1, runtime.GOMAXPROCS(0)))
	os.Exit(testkit.Run(m, 5*time.Second))
}

// scaled reduces the call rate and the table size of s, except in the long tests.
func scaled(s *scenario.Scenario) *scenario.Scenario {
	s.Workload.Rate /= testkit.Size(5.0, 1)
	s.Partitions = testkit.Size(1024, s.Partitions)
	return s
}
