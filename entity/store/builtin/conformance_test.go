package builtin_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/entity/store/storetest"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
)

// The suite runs on real files and sockets, through a node that holds no copy.
func TestConformance(t *testing.T) {
	storetest.Run(t, func(t *testing.T) store.Store {
		c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{
				Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger, Profile: membership.LAN,
			}
		})
		var s *builtin.Store
		c.Setup = func(n *node.Node) {
			cfg := builtin.Config{Replicas: 1, ElectionTimeout: 10 * time.Second}
			if n.Name() == "voter" {
				cfg.Dir = t.TempDir()
			}
			var err error
			if s, err = builtin.Open(n, cfg); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(s.Close)
		}
		c.Start("voter")
		c.Start("client")
		if err := s.Init(t.Context()); err != nil {
			t.Fatal(err)
		}
		return s
	})
}
