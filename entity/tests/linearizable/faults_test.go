//go:build process && linux

package faults

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

// Members that hold the built-in store meet every fault, several at a time, and a minority loses its files.
func TestStoreFaults(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		checkLogsUnderAllFaults(t, fixture.Config{Network: network, Store: fixture.Builtin, DiskMiB: 192})
	})
}

func checkLogsUnderAllFaults(t *testing.T, cfg fixture.Config) {
	c := workload.StartEntityWorkers(t, 5, 0, cfg)
	faults := fault.NewSchedule(c.Cluster, fault.All)
	logs := workload.StartLogs(c, 0)
	logs.RepeatUntilEnough(func() { faults.Run(fault.Duration(time.Minute)) })
	logs.Check()
}
