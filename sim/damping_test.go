package sim_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/sim"
)

// owns reports whether all live nodes have node i as a primary in their tables, and whether any has.
func owns(c *sim.Cluster, i int) (all, any bool) {
	all = true
	for j := range c.Len() {
		n := c.Node(j)
		if n == nil {
			continue
		}
		has := len(n.ClusterTable().Owned(c.Member(i).Name)) > 0
		all, any = all && has, any || has
	}
	return all, any
}

// A process crashes repeatedly and persists no state. After each restart it waits longer before it
// owns partitions again. The first restart is not delayed, nor is one after a quiet period.
func TestCrashLoopIsDamped(t *testing.T) {
	cfg := sim.Config{Nodes: 4, Profile: membership.LAN, Table: router.Params{Partitions: 1 << 8}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.MustConverge(t, time.Minute)
		restart := func(least, most time.Duration) {
			t.Helper()
			if err := c.Restart(3); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			time.Sleep(3 * time.Second) // its former life may still be in the tables
			if _, any := owns(c, 3); least > 0 && any {
				t.Errorf("it owns keys after %v", time.Since(began))
			}
			testkit.Eventually(t, most, "it owns keys everywhere", func() bool { all, _ := owns(c, 3); return all })
			if took := time.Since(began); took < least {
				t.Errorf("it owned keys everywhere after %v; want at least %v", took, least)
			}
			c.MustConverge(t, time.Minute)
		}
		restart(0, 4*time.Second)
		restart(10*time.Second, 15*time.Second)
		restart(20*time.Second, 25*time.Second)
		time.Sleep(11 * time.Minute)
		restart(0, 4*time.Second)
	})
}

// Restarting every node, one after the other, delays none of them. That holds for graceful stops
// and for crashes.
func TestRollingRestartIsNotDamped(t *testing.T) {
	cfg := sim.Config{Nodes: 4, Profile: membership.LAN, Table: router.Params{Partitions: 1 << 8}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.MustConverge(t, time.Minute)
		for round := range 4 {
			for i := range c.Len() {
				if round < 3 {
					if err := c.Stop(i); err != nil {
						t.Fatal(err)
					}
				}
				if err := c.Restart(i); err != nil {
					t.Fatal(err)
				}
				testkit.Eventually(t, 5*time.Second, "it is back", func() bool { all, _ := owns(c, i); return all })
			}
		}
	})
}

// The network of a serving node fails repeatedly. The node is damped: it owns no partitions for a
// while but still routes calls, and then regains its keys.
func TestFlappingNodeIsDamped(t *testing.T) {
	cfg := sim.Config{Nodes: 5, Profile: membership.Local, Table: router.Params{Partitions: 1 << 8}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.MustConverge(t, time.Minute)
		time.Sleep(time.Minute)
		out := func() bool { _, any := owns(c, 4); return !any }
		for range 3 {
			c.Pause(4)
			testkit.Eventually(t, 20*time.Second, "it is out of the others' tables", func() bool {
				return !c.Node(0).ClusterTable().Has(c.Member(4).Name)
			})
			c.Resume(4)
			time.Sleep(3 * time.Second)
		}
		if !out() {
			t.Error("it owns keys at once though it came back for the third time")
		}
		if ready, why := c.Node(4).Ready(); !ready {
			t.Errorf("it does not route: %s", why)
		}
		took := testkit.Eventually(t, time.Minute, "it owns its share again", func() bool { all, _ := owns(c, 4); return all })
		t.Logf("it owns its share %v after it came back", took+3*time.Second)
		c.MustConverge(t, time.Minute)
	})
}

// A node rejoins for the second time and is damped. A paused node that learns of this rejoin much
// later must not cause it to be damped again.
func TestRejoinIsDampedOnce(t *testing.T) {
	cfg := sim.Config{Nodes: 4, Profile: membership.Local, Table: router.Params{Partitions: 1 << 8}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.MustConverge(t, time.Minute)
		if err := c.Restart(0); err != nil {
			t.Fatal(err)
		}
		c.MustConverge(t, time.Minute)
		c.Pause(0)
		testkit.Eventually(t, 20*time.Second, "it is out of the others' tables", func() bool {
			return !c.Node(1).ClusterTable().Has(c.Member(0).Name) && !c.Node(3).ClusterTable().Has(c.Member(0).Name)
		})
		c.Pause(3)
		c.Resume(0)
		testkit.Eventually(t, 10*time.Second, "it is damped", func() bool { return !extension.Of(c.Node(0)).DampedUntil().IsZero() })
		until := extension.Of(c.Node(0)).DampedUntil()
		time.Sleep(8 * time.Second)
		c.Resume(3)
		time.Sleep(5 * time.Second)
		if again := extension.Of(c.Node(0)).DampedUntil(); again != until {
			t.Errorf("it is damped until %v, and then until %v", until, again)
		}
		c.MustConverge(t, time.Minute)
	})
}

// Right after the network has healed, too few members have voted that the node flaps.
func TestIsolatedNodeIsDampedOnceItSeesTheOthers(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 4, Table: testTable}, func(t *testing.T, c *sim.Cluster) {
		for range 3 {
			c.MustConverge(t, 5*time.Minute)
			c.Isolate(3)
			time.Sleep(40 * time.Second)
			c.Heal()
		}
		c.Eventually(t, time.Minute, func() error {
			if !c.Node(0).ClusterTable().IsDemoted("n003") {
				return errors.New("it is not held down")
			}
			return nil
		})
	})
}

// In 0.5, this loop moved 220 primaries: 55 at the first two crashes, the first return, and the return after the last hold-down.
func TestCrashLoopMovesPrimariesOnlyAtItsStartAndEnd(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 5, Table: testTable, Setup: values.ServeWithHandoff}, func(t *testing.T, c *sim.Cluster) {
		var moves atomic.Int64
		c.Node(0).OnOwnership("values", func(change node.OwnershipChange) {
			if change.Old.Len() > 0 {
				moves.Add(int64(change.Moved))
			}
		})
		var before []string
		for round := range 8 {
			c.Crash(4)
			time.Sleep(7 * time.Second)
			_ = c.Boot(4)
			if time.Sleep(3 * time.Second); round == 4 {
				before = values.Epochs(t, c.Node(0))
			}
		}
		if misses := values.Misses(t, c.Node(0), before); misses > 200 { // Their lifetime ends a tenth.
			t.Errorf("three crashes of a demoted member have ended %d of 1,000 epochs", misses)
		}
		if c.MustConverge(t, time.Hour); moves.Load() > 220 {
			t.Errorf("%d primaries have moved", moves.Load())
		}
	})
}
