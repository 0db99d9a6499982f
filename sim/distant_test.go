package sim_test

import (
	"errors"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func TestDistantOwnersServeTheirKeys(t *testing.T) {
	testsim.ForEachDistance(t, func(t *testing.T, d testsim.Distance) {
		testsim.Test(t, d.Config(5), func(t *testing.T, c *sim.Cluster) {
			d.Start(t, c)
			client, err := c.Client(t.Context(), 1)
			if err != nil {
				t.Fatal(err)
			}
			testsim.CallSteadily(t, c, testkit.Size(10*time.Second, time.Minute), func(n *node.Node, i int) error {
				ctx := t.Context()
				return errors.Join(testsim.CallOwner(ctx, testsim.PlainCall, n, i), testsim.CallOwner(ctx, testsim.HandoffCall, n, i), testsim.CallOwner(ctx, testsim.HandoffCall, client, i))
			})
			if got := testsim.SumOfCounter(c, "suspicions"); got > 0 {
				t.Errorf("%d suspicions", got)
			}
		})
	})
}

func TestDeadDistantOwnerFailsOverInProportion(t *testing.T) {
	const maxRoundTrips = 12
	testsim.ForEachDistance(t, func(t *testing.T, d testsim.Distance) {
		testsim.Test(t, d.Config(5), func(t *testing.T, c *sim.Cluster) {
			d.Start(t, c)
			testsim.CallSteadily(t, c, 10*time.Second, func(n *node.Node, i int) error { return testsim.CallOwner(t.Context(), testsim.PlainCall, n, i) })
			key := ownedBy(c, 1, 0, 2)[0]
			c.PowerOff(0)
			began := time.Now()
			takeover, err := testsim.IdempotentCall.Call(t.Context(), c.Node(1), &struct{}{}, rpc.Key(key))
			took := time.Since(began)
			t.Logf("failover took %v", took)
			if err != nil || !*takeover || took > maxRoundTrips*d.RoundTrip {
				t.Errorf("%v after %v", err, took)
			}
		})
	})
}
