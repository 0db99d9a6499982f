package sim_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// peerStore stores the known peers of one node, over all its processes.
type peerStore struct {
	mu    sync.Mutex
	peers []node.KnownPeer
}

func (m *peerStore) Load() []node.KnownPeer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.peers
}

func (m *peerStore) Save(peers []node.KnownPeer) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.peers = peers
	return nil
}

func (m *peerStore) String() string { return "memory" }

// withPeerStores gives every node a peer store. Once *lost is true, new processes get seeds with
// unused addresses.
func withPeerStores(cfg *sim.Config) (lost *bool) {
	lost = new(bool)
	memories := map[int]*peerStore{}
	cfg.Node = func(i int, cfg *node.Config) {
		if memories[i] == nil {
			memories[i] = &peerStore{}
		}
		cfg.Join.PeerStore = memories[i]
		if *lost {
			cfg.Seeds = []string{"10.99.0.1:7101", "10.99.0.2:7101"}
		}
	}
	return lost
}

// A node with dead seeds rejoins through its stored peers as fast as one with working seeds.
func TestRejoinWithDeadSeeds(t *testing.T) {
	cfg := local(5)
	lost := withPeerStores(&cfg)
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(2 * time.Second) // changes are written down within one second
		*lost = true
		if err := c.Restart(3); err != nil {
			t.Fatal(err)
		}
		took := c.MustConverge(t, 2*time.Second)
		t.Logf("without its seeds: back after %v", took)
	})
}

// A whole cluster loses power and comes back as one cluster, without seeds. A node that reaches no
// other is not ready, and does not found a cluster of its own.
func TestRejoinAfterFullOutage(t *testing.T) {
	cfg := local(5)
	lost := withPeerStores(&cfg)
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(2 * time.Second)
		*lost = true
		for i := range c.Len() {
			c.PowerOff(i)
		}
		if err := c.Boot(2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if ready, why := c.Node(2).Ready(); ready || !strings.Contains(why, "one of the 4 peers in memory") {
			t.Errorf("alone: ready %v, %q", ready, why)
		}
		for _, i := range []int{0, 1, 3, 4} {
			if err := c.Boot(i); err != nil {
				t.Fatal(err)
			}
		}
		c.Eventually(t, 10*time.Second, func() error {
			for i := range c.Len() {
				if names := c.Node(i).Members().Names(); len(names) != c.Len() || !slices.Equal(names, c.Node(0).Members().Names()) {
					return fmt.Errorf("node %d sees %v", i, names)
				}
				if ready, _ := c.Member(i).Ready(); !ready {
					_, why := c.Node(i).Ready()
					return fmt.Errorf("node %d is not ready: %s", i, why)
				}
			}
			return nil
		})
	})
}
