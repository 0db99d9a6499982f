package admin_test

import (
	"context"
	"reflect"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

func TestTopUsersSumsTheNodesAndKeepsBlockedUsers(t *testing.T) {
	usage := map[string][]admin.UserBytes{
		"a": {{User: "bob", Bytes: 60}, {User: "alice", Bytes: 50}},
		"b": {{User: "alice", Bytes: 25}},
	}
	testcluster.Run(t, func(t *testing.T) {
		c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
		})
		c.Setup = func(n *node.Node) {
			admin.UserUsage.Handle(n, func(context.Context, *admin.UserUsageRequest) (*admin.UserUsageReply, error) {
				if usage[n.Name()] == nil {
					return nil, rpc.Errorf(rpc.Internal, "broken")
				}
				return &admin.UserUsageReply{Quota: 100, Users: usage[n.Name()]}, nil
			})
			admin.BlockedUsers.Handle(n, func(_ context.Context, req *admin.BlockedUsersRequest) (*[]string, error) {
				return new(map[string][]string{"": {"eve"}, "eve": {"mallory"}}[req.After]), nil
			})
		}
		a := c.Start("a")
		c.Agree(a, c.Start("b"), c.Start("c"))

		want := &admin.UserList{
			Users:       []admin.UserTotal{{User: "alice", Bytes: 75, QuotaShare: 0.5}, {User: "eve", Blocked: true}, {User: "mallory", Blocked: true}},
			Unreachable: []string{"c"},
		}
		if got, err := admin.TopUsers(t.Context(), a, 1); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	})
}
