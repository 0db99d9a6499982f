//go:build !wasm

// Package simcase has a test that fails after a crash, so that "meshnode sim test" saves a schedule. The build tag spares
// that command the build of WebAssembly, which takes minutes.
package simcase

import (
	"testing"

	"github.com/meshnode/meshnode/sim"
)

func TestNodeKeepsItsProcess(t *testing.T) {
	sim.Test(t, sim.Config{Nodes: 3}, func(t *testing.T, c *sim.Cluster) {
		before := c.Node(1)
		c.Chaos(t, sim.ChaosConfig{Faults: []sim.Fault{sim.FaultCrash, sim.FaultLatency}}, nil)
		if c.Node(1) != before {
			t.Error("the second node has restarted")
		}
	})
}
