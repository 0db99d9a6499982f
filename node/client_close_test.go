package node_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

func TestClosedClientDoesNotWaitForMembers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		cluster := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{Name: h.Name, Cluster: node.DefaultCluster, Bind: h.Bind, Network: h.Network, Logger: h.Logger}
		})
		c, err := client.Dial(t.Context(), cluster.Start("a").Addr().String(), client.Config{Network: cluster.Network("client")})
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
		start := time.Now()
		if _, err := rpc.NewStream[int, int]("test.Stream").Open(t.Context(), c, rpc.Key("k")); rpc.CodeOf(err) != rpc.Unavailable {
			t.Errorf("Open: %v, want Unavailable", err)
		}
		if err := rpc.NewMethod[int, int]("test.Method").Notify(t.Context(), c, new(1), rpc.Key("k")); rpc.CodeOf(err) != rpc.Unavailable {
			t.Errorf("Send: %v, want Unavailable", err)
		}
		if took := time.Since(start); took != 0 {
			t.Errorf("the calls took %v, want no wait", took)
		}
	})
}
