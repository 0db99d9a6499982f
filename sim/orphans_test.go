package sim_test

import (
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

var errPlanted = errors.New("planted failure")

// serveWithFailingHandoff returns a Setup whose Export and Import fail on the nodes for which fails is true.
func serveWithFailingHandoff(t *testing.T, fails func(i int) bool) func(int, *node.Node) {
	return func(i int, n *node.Node) {
		result := func() error {
			if fails(i) {
				return errPlanted
			}
			return nil
		}
		values.Serve(i, n)
		err := n.OnHandoff("values", node.Handoff{
			Export: func(uint32, io.Writer) error { return result() },
			Import: func(*node.Arrival) error { return result() },
		})
		if err != nil {
			t.Error(err)
		}
	}
}

func TestPartitionsOfAMemberThatCrashesDuringItsLeaveCountAsOrphaned(t *testing.T) {
	var isLeaving atomic.Bool
	setup := serveWithFailingHandoff(t, func(i int) bool { return i == 2 && isLeaving.Load() })
	testsim.Test(t, sim.Config{Table: testsim.Table, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(5 * time.Second)
		lost := c.Node(0).TableOf("values").Owned("n002")
		isLeaving.Store(true)
		go func() { _ = c.Stop(2) }() // The crash ends it.
		testkit.Eventually(t, time.Minute, "the keys move", func() bool {
			return !c.Node(0).TableOf("values").Has("n002") && !c.Node(1).TableOf("values").Has("n002")
		})
		c.Crash(2)
		wantOrphans(t, c, len(lost))
	})
}

func TestPartitionsThatARestartedMemberOpensCountAsOrphaned(t *testing.T) {
	var hasCrashed atomic.Bool
	setup := serveWithFailingHandoff(t, func(i int) bool { return i != 2 && hasCrashed.Load() }) // Only the new process opens any.
	testsim.Test(t, sim.Config{Table: testsim.Table, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(5 * time.Second)
		lost := c.Node(0).TableOf("values").Owned("n002")
		hasCrashed.Store(true)
		if err := c.Restart(2); err != nil {
			t.Fatal(err)
		}
		wantOrphans(t, c, len(lost))
	})
}

func TestCrashBeforeAServiceHasOwnersOrphansNothing(t *testing.T) {
	setup := func(i int, n *node.Node) {
		if i == 0 { // The simulation starts once this node serves.
			return
		}
		values.ServeWithHandoff(i, n)
		if err := n.SetNodeServing(false); err != nil {
			t.Error(err)
		}
	}
	testsim.Test(t, sim.Config{Nodes: 1, Table: testsim.Table, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		awaitMembers := func(count int) {
			testkit.Eventually(t, time.Minute, "the members change", func() bool { return len(c.Node(1).Members().Members) == count })
		}
		for range 2 {
			if _, err := c.Add(); err != nil {
				t.Fatal(err)
			}
		}
		awaitMembers(3)
		c.Crash(2)
		awaitMembers(2)
		if err := c.Node(1).SetNodeServing(true); err != nil {
			t.Fatal(err)
		}
		wantOrphans(t, c, 0)
	})
}

// wantOrphans checks the counter once the cluster has recovered, and serves all keys.
func wantOrphans(t *testing.T, c *sim.Cluster, want int) {
	t.Helper()
	c.MustConverge(t, time.Minute)
	time.Sleep(5 * time.Second)
	values.SetAll(t, c.Node(0), 1)
	if got := sumOf(c, "partitions_orphaned"); got != uint64(want) {
		t.Errorf("%d partitions count as orphaned; want %d", got, want)
	}
}
