//go:build process && linux

package chaos

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

// startValues starts members that serve package values, and an observer in the test's process. They have the default profile,
// because the local one would declare members dead on a busy machine.
func startValues(t *testing.T, network *fixture.Network, size int, flags ...string) *fixture.Cluster {
	t.Helper()
	c := fixture.StartCluster(t, size, fixture.Config{
		Worker:  []string{fixture.Worker(t, "worker"), "serve"},
		Flags:   append([]string{"-profile", "lan"}, flags...),
		Network: network,
	})
	c.StartLocal(node.Config{Observer: true, Calls: rpc.CallPolicy{Timeout: testkit.Timeout}}, nil)
	c.AwaitOwners("values")
	c.AwaitConverged()
	return c
}

// awaitPartitions waits until a node that has joined holds all of its partitions, and no others.
func awaitPartitions(t *testing.T, c *fixture.Cluster, n *fixture.Node) {
	t.Helper()
	owned := uint64(len(c.Local.TableOf("values").Owned(n.Name)))
	testkit.Eventually(t, testkit.Timeout, n.Name+" has its partitions", func() bool {
		stats, err := adminrpc.Stats.Call(t.Context(), c.Local, nil, rpc.Peer(n.Name))
		return err == nil && stats.Counters["partitions_received"]-stats.Counters["partitions_sent"] == owned
	})
}

func TestShortCutUndoesNoWrite(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		// With a short probe timeout, a fallback owner would take over from one that waits for a CPU.
		c := startValues(t, network, 3, "-values", "plain", "-probe-timeout", fixture.LongProbeTimeout.String())
		values.SetAll(t, c.Local, 0, 0, 1)
		repair := c.Node(1).Host.Drop("INPUT -s " + fixture.TestIP)
		values.SetAll(t, c.Local, 2, 3)
		repair()
		testkit.Eventually(t, testkit.Timeout, "the abandoned attempts arrive", func() bool {
			stats, err := adminrpc.Stats.Call(t.Context(), c.Local, nil, rpc.Peer(c.Node(1).Name))
			return err == nil && stats.Counters["calls_abandoned"] > 0
		})
		values.WantAll(t, c.Local, 3)
	})
}

func TestHandoffCrossesACutLink(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := startValues(t, network, 5, "-values", "handoff", "-drain-timeout", testkit.TargetTimeout(node.DefaultDrainTimeout).String())
		one, other := c.Node(0), c.Node(1)
		values.SetAll(t, c.Local, 1)
		awaitPartitions(t, c, other) // A transfer that the cut leaves half open would count as an unfinished call of other.
		fault.CutLink.Inject(fault.Target{Victim: one, Peer: other})
		c.Node(4).Kill()
		values.SetAll(t, c.Local, 2)
		one.Await("doctor", 1, one.Name+" cannot connect to "+other.Name)
		other.Terminate()
		values.WantAll(t, c.Local, 2)
	})
}

func TestMemberWithANewAddressHandsOffItsKeys(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := startValues(t, network, 3, "-values", "handoff")
		values.SetAll(t, c.Local, 1)
		moved := c.Node(2)
		moved.Host.Shell("ip addr del " + moved.Host.IP + "/24 dev eth0; ip addr add 10.77.0.99/24 dev eth0")
		began := time.Now()
		testkit.Eventually(t, testkit.TargetTimeout(30*time.Second), "it gives up its keys", func() bool {
			_, listed := c.Local.Members().Find(moved.Name)
			return listed && !c.Local.TableOf("values").Has(moved.Name)
		})
		values.WantAll(t, c.Local, 1)
		t.Logf("the others serve its keys after %v", time.Since(began))
		c.Node(0).Await("doctor", 1, "no member can connect to "+moved.Name)
	})
}
