package sim_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/sim"
)

// All seeds of a node change address, and the node still rejoins once other nodes contact it. While
// it waits for its previous process to be declared dead, those nodes change address too.
func TestAllSeedsMove(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 4, Table: testTable}, func(t *testing.T, c *sim.Cluster) {
		c.Crash(0)
		time.Sleep(24 * time.Second)
		for i := 1; i < 4; i++ {
			c.RestartElsewhere(i)
			time.Sleep(2800 * time.Millisecond)
		}
		time.Sleep(30 * time.Second)
		for i := 1; i < 4; i++ {
			if ready, why := c.Node(i).Ready(); !ready {
				t.Errorf("node %d is not ready: %s", i, why)
			}
			if n := c.Node(i).ClusterTable().Len(); n != 3 {
				t.Errorf("node %d routes by a table of %d", i, n)
			}
		}
	})
}
