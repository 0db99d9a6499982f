//go:build process && linux

package chaos

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestNodeWithOnlyItsOpenConnectionsRunsNoKeyTwice(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		running := t.TempDir()
		c := fixture.StartCluster(t, 3, fixture.Config{
			Worker: []string{fixture.Worker(t, "shardworker")}, Flags: []string{"-profile", "lan", "-running", running, "-quorum", "2"}, Network: network,
		})
		awaitAllKeys := func() {
			testkit.Eventually(t, testkit.Timeout, "all keys run", func() bool {
				files, _ := os.ReadDir(running)
				return len(files) == 100
			})
		}
		awaitAllKeys()
		victim := c.Node(2)
		victim.Host.Drop("INPUT -p udp", "OUTPUT -p udp", "INPUT -p tcp --syn", "OUTPUT -p tcp --syn")
		victim.Current().AwaitLog("stopping the work of a shard group")
		testkit.Eventually(t, testkit.Timeout, "the others remove it", func() bool {
			ping, err := c.Node(0).Ping()
			return err == nil && ping.Owners == 2
		})
		awaitAllKeys()
		if len(c.Live()) != 3 {
			t.Error("a worker has exited, because a key has run twice")
		}
	})
}

func TestDemotedReplicaKeepsAQuorumAfterACrash(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := startValues(t, network, 3, "-values", "plain")
		fault.LosePackets(c, c.Node(1), 0.2)
		testkit.Eventually(t, 3*testkit.Timeout, "the member is demoted", func() bool { return c.Local.TableOf("values").IsDemoted(c.Node(1).Name) })
		c.Node(2).Kill()
		for range 10 {
			if _, err := values.Get.Gather(t.Context(), c.Local, nil, rpc.Owners("alice", 3), rpc.Quorum(2)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestServerWhoseTCPIsRejectedTakesOverNothing(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		c := fixture.StartCluster(t, 2, fixture.Config{
			Worker: []string{fixture.Worker(t, "worker"), "serve"}, Flags: []string{"-profile", "lan", "-values", "plain"}, Network: network,
		})
		healthy, victim := c.Node(0), c.Node(1)
		bystander := c.Add("-values", "") // It shows the healthy server that the fault is not its own.
		c.AwaitConverged()
		throughVictim, err := client.Dial(t.Context(), victim.Addr, client.Config{ContactOnly: true, Timeout: testkit.Timeout})
		fixture.Must(t, err)
		defer throughVictim.Close()
		values.SetAll(t, throughVictim, 1)

		for _, peer := range []*fixture.Node{healthy, bystander} {
			victim.Host.Reject("INPUT -p tcp -s "+peer.Host.IP, "OUTPUT -p tcp -d "+peer.Host.IP)
		}
		table, _ := router.New([]router.Member{{Name: healthy.Name}, {Name: victim.Name}}, router.Params{})
		for _, key := range fixture.Keys(12) {
			if _, owner := table.Lookup(key); owner != healthy.Name {
				continue
			}
			if _, err := values.Set.Call(t.Context(), throughVictim, new(2), rpc.Key(key), rpc.Timeout(time.Second)); !errors.Is(err, rpc.DeadlineExceeded) {
				t.Errorf("a write to %s, whose owner is alive: got %v, want a timeout", key, err)
			}
		}
	})
}
