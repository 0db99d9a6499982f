//go:build process && linux && long

package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
	"github.com/meshnode/meshnode/tests/fixture"
)

// The number of rounds and the cluster size of TestSimulator.
const (
	comparisonRounds = 8
	comparisonNodes  = 10
)

// TestSimulator compares the simulator with real processes. It measures how long ten nodes take to
// notice that one was killed, and to have it back in all tables after its restart. The node is
// killed so often that it would be demoted, so damping is switched off.
func TestSimulator(t *testing.T) {
	realDetect, realBack := realRounds(t)
	simDetect, simBack := simulatedRounds(t)
	t.Logf("killed, until no table has it:  real %s; simulated %s", ranges(realDetect), ranges(simDetect))
	t.Logf("started, until all tables have it: real %s; simulated %s", ranges(realBack), ranges(simBack))
	near(t, "killed", realDetect, simDetect)
	near(t, "started", realBack, simBack)
}

// realRounds kills and restarts one of ten real processes.
func realRounds(t *testing.T) (detect, back []time.Duration) {
	c := fixture.StartCluster(t, comparisonNodes, fixture.Config{Flags: []string{"--damping", "0"}})
	for range comparisonRounds {
		victim := c.Node(comparisonNodes - 1)
		victim.Kill()
		detect = append(detect, c.AwaitConverged())
		victim.Start()
		back = append(back, c.AwaitConverged())
	}
	return detect, back
}

// simulatedRounds does the same in the simulator, on links as fast as loopback.
func simulatedRounds(t *testing.T) (detect, back []time.Duration) {
	cfg := sim.Config{
		Nodes: comparisonNodes, Seed: 1, Profile: membership.Local,
		Link: sim.Link{Latency: sim.Uniform(20*time.Microsecond, 100*time.Microsecond)},
		Node: func(_ int, cfg *node.Config) { cfg.Limits.Damping = -1 },
	}
	err := sim.Run(cfg, nil, func() {
		c, err := sim.New(cfg)
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		if err = c.Start(ctx); err == nil {
			_, err = c.WaitConverged(ctx) // else the first node to be killed is in no table yet
		}
		if err != nil {
			t.Error(err)
			return
		}
		for range comparisonRounds {
			c.Crash(comparisonNodes - 1)
			took, err := c.WaitConverged(ctx)
			detect = append(detect, took)
			if err == nil {
				err = c.Restart(comparisonNodes - 1)
			}
			if err == nil {
				took, err = c.WaitConverged(ctx)
			}
			back = append(back, took)
			if err != nil {
				t.Error(err)
				return
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return detect, back
}

// ranges returns the minimum, the median and the maximum.
func ranges(d []time.Duration) string {
	s := slices.Sorted(slices.Values(d))
	return fmt.Sprintf("%v / %v / %v", s[0].Round(time.Millisecond), median(d).Round(time.Millisecond), s[len(s)-1].Round(time.Millisecond))
}

func median(d []time.Duration) time.Duration {
	s := slices.Sorted(slices.Values(d))
	return s[(len(s)-1)/2]
}

// processOverhead covers two delays that simulated nodes do not have: the start of a real process,
// and the interval between two polls of ten processes.
const processOverhead = 300 * time.Millisecond

// near has the target that neither median is more than twice the other plus processOverhead.
func near(t *testing.T, what string, real, simulated []time.Duration) {
	t.Helper()
	a, b := median(real), median(simulated)
	testkit.TargetAtMost(t, what+", real", a, 2*b+processOverhead)
	testkit.TargetAtMost(t, what+", simulated", b, 2*a+processOverhead)
}
