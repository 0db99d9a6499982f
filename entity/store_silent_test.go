package entity_test

import (
	"slices"
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

func TestStatusWarnsOfASilentMember(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
		})
		s := store.NewMemory()
		c.Setup = func(n *node.Node) { entity.NewHost(n, entity.WithStore(s)) }
		a := c.Start("a")
		c.Start("b")
		c.Agree()
		wantWarnings := func(want ...admin.Warning) {
			t.Helper()
			status, err := admin.StoreStatus.Call(t.Context(), a, nil, rpc.Peer("a"))
			if err != nil || !slices.Equal(status.Warnings, want) {
				t.Errorf("got %+v, %v; want the warnings %q", status, err, want)
			}
		}
		wantWarnings()
		c.Freeze("b")
		wantWarnings(admin.Warning{Type: admin.MemberSilent, Node: "b", Text: "b does not answer, so its store and its clock are unknown; see 'meshnode members'"})
	})
}
