package rebalance

import (
	"fmt"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// slowDown makes the calls on n0 take 10 ms times factor, and 10 ms elsewhere. A member is saturated at twice the
// mean load divided by its factor, and its calls queue as it gets there.
func (c *cluster) slowDown(factor float64) {
	c.took = func(p uint32, load float64) float64 {
		cost := 1.0
		if c.Table.Owner(p) == "n0" {
			cost = factor
		}
		return 10 * cost / max(1-load*cost/2, 0.02)
	}
}

// setTimes sets the handler times on n0 and on the others, in ms.
func (c *cluster) setTimes(first, others float64) {
	c.took = func(p uint32, _ float64) float64 {
		if c.Table.Owner(p) == "n0" {
			return first
		}
		return others
	}
}

// wantLoad checks the load of n0 relative to that of n1.
func (c *cluster) wantLoad(low, high float64) {
	c.t.Helper()
	if loads, _ := c.loads(); loads["n0"] < low*loads["n1"] || loads["n0"] > high*loads["n1"] {
		c.t.Errorf("n0 has the load %.2f, and n1 %.2f; want a ratio of %v to %v", loads["n0"], loads["n1"], low, high)
	}
}

func TestSlowMemberLosesLoadUntilItRecovers(t *testing.T) {
	for _, size := range testkit.Size([]int{3, 5}, []int{2, 3, 5, 20}) {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			c := newCluster(t, size, 0)
			c.calls = 600
			c.slowDown(5)
			c.run(5)
			c.wantLoad(0.1, 0.3)
			c.run(speedMemory + 10)
			c.wantStill(speedMemory + 5)
			c.slowDown(1)
			c.run(2 * speedMemory)
			c.wantLoad(0.65, 1.2) // a member regains load only below restoreBelow
		})
	}
}

func TestNewPlannerLeavesASlowMemberRelieved(t *testing.T) {
	c := newCluster(t, 5, 0)
	c.slowDown(5)
	c.run(10)
	c.History = History{}
	c.run(10)
	c.wantLoad(0.1, 0.3)
}

// A member with fewer cores is as fast as the others, until admission control rejects its calls.
func TestSheddingMemberLosesLoad(t *testing.T) {
	c := newCluster(t, 5, 0)
	c.limits = map[string]float64{"n0": 0.5}
	c.run(5)
	c.wantLoad(0.3, 0.5)
	c.wantStill(speedMemory - 5)
}

func TestEqualMembersAreNotTakenForSlow(t *testing.T) {
	for name, prepare := range map[string]func(c *cluster){
		"all shed": func(c *cluster) { c.limits = map[string]float64{"n0": 0.5, "n1": 0.5, "n2": 0.5} },
		"nearly idle": func(c *cluster) {
			c.setTimes(50, 10)
			c.calls = 40
		},
		"fast handlers": func(c *cluster) { c.setTimes(0.5, 0.1) },
		"an expensive partition": func(c *cluster) {
			expensive := c.Table.Owned("n0")[0]
			c.rates[expensive] *= 200
			c.took = func(p uint32, _ float64) float64 {
				if p == expensive {
					return 1000
				}
				return 10
			}
		},
		"few partitions of very different cost": func(c *cluster) {
			costs := map[uint32]float64{}
			clear(c.rates)
			for i, name := range []string{"n0", "n1", "n2"} {
				for k, p := range c.Table.Owned(name)[:12] {
					c.rates[p] = 1
					costs[p] = 10
					if i == 0 && k < 4 {
						costs[p] = 1000
					}
				}
			}
			c.took = func(p uint32, _ float64) float64 { return costs[p] }
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, 0)
			prepare(c)
			for range 10 {
				if c.run(1); len(c.History.speeds) > 0 {
					t.Fatalf("the speeds are %v", c.History.speeds)
				}
			}
		})
	}
}
