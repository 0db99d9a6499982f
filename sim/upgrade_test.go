package sim_test

import (
	"context"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func TestFinalizeDoesNotTakeASilentStoreForNone(t *testing.T) {
	serveSilentStore := func(_ int, n *node.Node) {
		admin.StoreStatus.Handle(n, func(ctx context.Context, _ *struct{}) (*admin.StoreStatusReply, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
	}
	for want, setup := range map[rpc.Code]func(int, *node.Node){rpc.CodeOf(nil): nil, rpc.Unavailable: serveSilentStore} {
		testsim.Test(t, sim.Config{Table: testTable, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
			_, err := admin.UpgradeFinalize.Call(t.Context(), c.Node(0), nil, rpc.Peer(c.Node(0).Name()))
			if rpc.CodeOf(err) != want {
				t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}

func TestFinalizeDoesNotTakeADeadMemberForOneWithoutAStore(t *testing.T) {
	testsim.Test(t, sim.Config{Table: testTable}, func(t *testing.T, c *sim.Cluster) {
		self := rpc.Peer(c.Node(0).Name())
		dead := c.Node(1).Name()
		c.Crash(1)
		if _, err := c.WaitConverged(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := admin.UpgradeStatus.Call(t.Context(), c.Node(0), nil, self); err != nil {
			t.Errorf("the status fails: %v", err)
		}
		_, err := admin.UpgradeFinalize.Call(t.Context(), c.Node(0), nil, self)
		if rpc.CodeOf(err) != rpc.Unavailable || !strings.Contains(err.Error(), dead) {
			t.Errorf("got %v; want Unavailable, with the name %s", err, dead)
		}
	})
}
