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
		go func() { _ = c.Stop(2) }() // Stop waits for the failing exports until the crash.
		testkit.Eventually(t, time.Minute, "the keys move", func() bool {
			return !c.Node(0).TableOf("values").Has("n002") && !c.Node(1).TableOf("values").Has("n002")
		})
		c.Crash(2)
		wantOrphans(t, c, len(lost))
	})
}

func TestPartitionsThatARestartedMemberOpensCountAsOrphaned(t *testing.T) {
	var hasCrashed atomic.Bool
	// Imports fail on the survivors, so only the new process opens the lost partitions.
	setup := serveWithFailingHandoff(t, func(i int) bool { return i != 2 && hasCrashed.Load() })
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

// withStandbys runs a test with a node 0 that lacks the service, and the nodes 1 and 2, which have it but do not serve yet.
func withStandbys(t *testing.T, serve func(int, *node.Node), test func(*testing.T, *sim.Cluster)) {
	t.Helper()
	setup := func(i int, n *node.Node) {
		if i > 0 {
			serve(i, n)
			setServing(t, n, false)
		}
	}
	testsim.Test(t, sim.Config{Nodes: 1, Table: testsim.Table, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		for range 2 {
			if _, err := c.Add(); err != nil {
				t.Fatal(err)
			}
		}
		awaitMembers(t, c.Node(1), 3)
		test(t, c)
	})
}

func setServing(t *testing.T, n *node.Node, can bool) {
	t.Helper()
	if err := n.SetNodeServing(can); err != nil {
		t.Error(err)
	}
}

func awaitMembers(t *testing.T, n *node.Node, count int) {
	t.Helper()
	testkit.Eventually(t, time.Minute, "the members change", func() bool { return len(n.Members().Members) == count })
}

func TestCrashBeforeAServiceHasOwnersOrphansNothing(t *testing.T) {
	withStandbys(t, values.ServeWithHandoff, func(t *testing.T, c *sim.Cluster) {
		c.Crash(2)
		awaitMembers(t, c.Node(1), 2)
		setServing(t, c.Node(1), true)
		wantOrphans(t, c, 0)
	})
}

func TestCrashOfAHolderWithoutASuccessorOrphansAllPartitions(t *testing.T) {
	withStandbys(t, values.ServeWithHandoff, func(t *testing.T, c *sim.Cluster) {
		for _, can := range []bool{true, false} {
			setServing(t, c.Node(2), can)
			time.Sleep(5 * time.Second)
		}
		c.Crash(2)
		awaitMembers(t, c.Node(1), 2)
		setServing(t, c.Node(1), true)
		wantOrphans(t, c, int(testsim.Table.Partitions))
	})
}

func TestCrashOfAStandbyDuringTheFirstImportsOrphansNothing(t *testing.T) {
	var hasCrashed atomic.Bool
	awaitCrash := func(int) bool {
		for !hasCrashed.Load() {
			time.Sleep(time.Second)
		}
		return false
	}
	withStandbys(t, serveWithFailingHandoff(t, awaitCrash), func(t *testing.T, c *sim.Cluster) {
		setServing(t, c.Node(1), true)
		time.Sleep(5 * time.Second)
		c.Crash(2)
		awaitMembers(t, c.Node(1), 2)
		hasCrashed.Store(true)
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
