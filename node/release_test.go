package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/simhook"
)

// The newest cluster versions of two releases.
const (
	release04 = clusterversion.ReplicaComparison
	release05 = clusterversion.AuthorizedPages
)

func supporting(version int) func(*Config) {
	return func(cfg *Config) {
		network := cfg.Network.(simhook.Network)
		network.Hooks = &simhook.Hooks{ClusterVersion: version}
		cfg.Network = network
	}
}

func newMixedCluster(t *testing.T) *testcluster.Cluster[Config, *Node] {
	c := testcluster.New(t, New, func(h testcluster.Host) Config {
		return Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
	})
	c.Start("previous", supporting(release05))
	c.Start("old", supporting(release04))
	return c
}

func TestNodeDoesNotStartBesideATooOldMember(t *testing.T) {
	for name, start := range map[string]func(*testing.T, *Node) error{
		"Start": func(t *testing.T, n *Node) error { return n.Start(t.Context()) },
		"Run": func(t *testing.T, n *Node) error {
			defer time.AfterFunc(time.Minute, n.Close).Stop()
			return n.Run(t.Context())
		},
	} {
		testcluster.Run(t, func(t *testing.T) {
			c := newMixedCluster(t)
			cfg := c.Config("new")
			cfg.Seeds = []string{c.Node("previous").Addr().String()}
			err := start(t, c.Build(cfg))
			if text := fmt.Sprint(err); !strings.Contains(text, "member old runs") || !strings.Contains(text, "upgrade all nodes to 0.5") {
				t.Fatalf("%s: %v", name, err)
			}

			for _, version := range []int{release05, clusterversion.Newest, release05} { // The last is a rollback.
				if err := c.Stop("old"); err != nil {
					t.Fatal(err)
				}
				c.Start("old", supporting(version))
			}
			c.Start("new")
			c.Agree()
		})
	}
}

func TestSilentMemberIsNotTakenForTooOld(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newMixedCluster(t)
		c.Crash("old")
		c.Start("new")
	})
}

func TestTooOldMemberStopsNoRunningNode(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newMixedCluster(t)
		if err := c.Stop("old"); err != nil {
			t.Fatal(err)
		}
		n := c.Start("new")
		c.Start("old", supporting(release04))
		time.Sleep(time.Minute)
		if ready, why := n.Ready(); !ready {
			t.Error(why)
		}
	})
}
