package sim_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

func TestChaosOperatesOnAllNodesAndRecovers(t *testing.T) {
	for _, fault := range []sim.Fault{sim.FaultJoin, sim.FaultLeave, sim.FaultRestart, sim.FaultCrash, sim.FaultPowerLoss} {
		t.Run(string(fault), func(t *testing.T) {
			var starts atomic.Int64
			cfg := sim.Config{Nodes: 3, Seed: 1, Setup: func(int, *node.Node) { starts.Add(1) }}
			sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
				var operated sync.Map
				c.Chaos(t, sim.ChaosConfig{Duration: 20 * time.Second, Faults: []sim.Fault{fault}}, func(_ context.Context, n *node.Node) {
					operated.Store(n.Name(), nil)
				})
				if starts.Load() == 3 {
					t.Error("no node has joined or restarted")
				}
				for i := range c.Len() {
					n := c.Node(i)
					if _, ok := operated.Load(n.Name()); !ok || len(n.Members().Names()) != c.Len() {
						t.Errorf("%s: operated: %v, members: %v", n.Name(), ok, n.Members().Names())
					}
				}
			})
		})
	}
}
