package sim_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// keepSending makes node i send a frame to each other node every 20 ms.
func keepSending(ctx context.Context, c *sim.Cluster, i int) (stop func()) {
	return pause.Every(20*time.Millisecond, func() {
		for j := range c.Len() {
			_ = testsim.PlainCall.Notify(ctx, c.Node(i), &struct{}{}, rpc.Peer(c.Member(j).Name))
		}
	})
}

// A saturated node gets to its input late, from one moment to the next, but keeps producing output.
func TestBusyOwnerIsNotTakenOver(t *testing.T) {
	const busy = 1
	testsim.Test(t, sim.Config{Nodes: 4, Table: testTable, Setup: testsim.ServeMeshCalls}, func(t *testing.T, c *sim.Cluster) {
		defer keepSending(t.Context(), c, busy)()
		time.AfterFunc(5*time.Second, func() {
			c.Change(nil, []int{busy}, func(l *sim.Link) { l.Latency = sim.Uniform(200*time.Millisecond, 400*time.Millisecond) })
		})
		testsim.CallSteadily(t, c, 10*time.Second, func(n *node.Node, i int) error {
			if n == c.Node(busy) {
				return nil
			}
			return errors.Join(testsim.CallOwner(t.Context(), testsim.IdempotentCall, n, i), testsim.CallOwner(t.Context(), testsim.HandoffCall, n, i))
		})
		if got := testsim.SumOfCounter(c, "suspicions"); got > 0 {
			t.Errorf("%d suspicions", got)
		}
	})
}

// Signs of life delay a takeover, but do not prevent it.
func TestOwnerThatOnlySendsIsTakenOver(t *testing.T) {
	const sendOnly = 1
	testsim.Test(t, sim.Config{Nodes: 4, Table: testTable, Setup: testsim.ServeMeshCalls}, func(t *testing.T, c *sim.Cluster) {
		defer keepSending(t.Context(), c, sendOnly)()
		key := ownedBy(c, 1, sendOnly, 2)[0]
		time.Sleep(5 * time.Second)
		c.Change(nil, []int{sendOnly}, func(l *sim.Link) { l.Latency = sim.Constant(time.Minute) })
		for _, limit := range []time.Duration{3 * time.Second, 200 * time.Millisecond} {
			takeover, err := testsim.IdempotentCall.Call(t.Context(), c.Node(0), &struct{}{}, rpc.Key(key), rpc.Timeout(limit))
			if err != nil || !*takeover {
				t.Fatalf("no takeover within %v: %v", limit, err)
			}
			time.Sleep(500 * time.Millisecond) // the result of the probe expires
		}
	})
}
