//go:build long

package builtin_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/entity/store/storetest"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// With the smallest limit on messages, many requests, replies and packets need a stream.
func TestConformanceThroughFollower(t *testing.T) {
	storetest.Run(t, func(t *testing.T) store.Store {
		c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			cfg := node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger, Profile: membership.LAN}
			cfg.Limits.Transport.MaxBody, cfg.Table.Partitions = smallestBody, 64
			return cfg
		})
		var stores []*builtin.Store
		c.Setup = func(n *node.Node) {
			s, err := builtin.Open(n, builtin.Config{Dir: t.TempDir(), ElectionTimeout: 3 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(s.Close)
			stores = append(stores, s)
		}
		leader := c.Start("a")
		c.Start("b")
		c.Start("c")
		if err := stores[0].Init(t.Context()); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, time.Minute, "three voters", func() bool {
			status, err := admin.StoreStatus.Call(t.Context(), leader, nil, rpc.Peer("a"))
			return err == nil && status.Problem == ""
		})
		return stores[1]
	})
}
