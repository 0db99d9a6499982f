package sim_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// Follow returns if the handler's error forbids retries. A broken stream has that flag too but is
// reopened: see TestFollowResumesAfterOwnerCrash.
func TestFollowRespectsNeverRetry(t *testing.T) {
	var opened atomic.Int64
	closed := rpc.NewStream[int, int]("test.Closed")
	testsim.Test(t, sim.Config{Nodes: 2, Table: testTable, Setup: func(_ int, n *node.Node) {
		closed.Handle(n, func(context.Context, *rpc.ServerStream[int, int]) error {
			opened.Add(1)
			return rpc.Errorf(rpc.Unavailable, "closed for good").After(rpc.NeverRetry)
		})
	}}, func(t *testing.T, c *sim.Cluster) {
		for from := range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			var last error
			for _, last = range closed.Follow(ctx, c.Node(from), ownedBy(c, 1, 1)[0], func(*int) *int { return nil }) {
			}
			cancel()
			if n := opened.Swap(0); n != 1 || rpc.CodeOf(last) != rpc.Unavailable {
				t.Errorf("node %d opened %d streams, and got %v", from, n, last)
			}
		}
	})
}
