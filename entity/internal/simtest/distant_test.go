package simtest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/entitytest"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

type transfer struct{ To string }

var (
	wallets = entity.New[int]("wallet")
	deposit = entity.NewMethod[struct{}, struct{}](wallets, "Deposit")
	pay     = entity.NewMethod[transfer, struct{}](wallets, "Pay", entity.Participants(wallets, "To"))
	balance = entity.NewQuery[struct{}, int](wallets, "Balance")
)

func serveWallets(h *entity.Host) {
	deposit.Handle(h, func(_ *entity.Context, total *int, none *struct{}) (*struct{}, error) {
		*total++
		return none, nil
	})
	pay.Handle(h, func(ctx *entity.Context, _ *int, req *transfer) (*struct{}, error) {
		return deposit.Call(ctx, nil, req.To, &struct{}{})
	})
	balance.Handle(h, func(_ *entity.Context, total *int, _ *struct{}) (*int, error) { return total, nil })
}

func TestDistantNodesServeDurableEntities(t *testing.T) {
	testsim.ForEachDistance(t, func(t *testing.T, d testsim.Distance) {
		entitytest.Test(t, d.Config(4), serveWallets, func(t *testing.T, c *sim.Cluster) {
			d.Start(t, c)
			leader := storeLeader(t, c)
			useWallets(t, c, testkit.Size(5*time.Second, time.Minute), node.DefaultCallTimeout)
			if got := testsim.SumOfCounter(c, "failovers"); got > 0 {
				t.Errorf("%d failovers", got)
			}
			if now := storeLeader(t, c); now != leader {
				t.Errorf("the store's leader has changed from %s to %s", leader, now)
			}
		})
	})
}

// useWallets makes durable calls, transactions and messages, and checks that each has taken effect once.
func useWallets(t *testing.T, c *sim.Cluster, duration, writeTimeout time.Duration) {
	testsim.CallSteadily(t, c, duration, func(n *node.Node, i int) (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), writeTimeout)
		defer cancel()
		key := fmt.Sprint(c.Now(), "-", i)
		switch i % 3 {
		case 0:
			_, err = deposit.Call(ctx, n, key, &struct{}{})
		case 1:
			_, err = pay.Call(ctx, n, "payer of "+key, &transfer{To: key})
		case 2:
			var id string
			if id, err = deposit.Send(ctx, n, key, &struct{}{}); err == nil {
				waiting, cancel := context.WithTimeout(t.Context(), 2*writeTimeout)
				defer cancel()
				_, err = deposit.Await(waiting, n, id)
			}
		}
		if err != nil {
			return err
		}
		total, err := balance.Call(t.Context(), n, key, &struct{}{})
		if err == nil && *total != 1 {
			return fmt.Errorf("the balance is %d", *total)
		}
		return err
	})
}

func storeLeader(t *testing.T, c *sim.Cluster) string {
	t.Helper()
	n := c.Node(1)
	status, err := admin.StoreStatus.Call(t.Context(), n, nil, rpc.Peer(n.Name()))
	if err != nil || status.Problem != "" {
		t.Fatalf("the store's status is %+v, %v", status, err)
	}
	return status.Leader
}

// Until the first late answers arrive, nothing tells a link that has just become slow from a dead node. So a few calls
// may be taken over if their service allows it, and the others may lose some round trips on a detour.
func TestTimeoutsFollowASuddenRiseOfLatency(t *testing.T) {
	testsim.ForEachDistance(t, func(t *testing.T, d testsim.Distance) {
		cfg := sim.Config{Nodes: 4, Table: testsim.Table, Setup: testsim.ServeMeshCalls}
		entitytest.Test(t, cfg, serveWallets, func(t *testing.T, c *sim.Cluster) {
			rise := c.Now() + 3*time.Second
			time.AfterFunc(rise-c.Now(), func() { d.Apply(c) })
			var takeovers atomic.Int64
			var durable sync.WaitGroup
			durable.Go(func() { useWallets(t, c, 7*time.Second, node.DefaultCallTimeout+10*d.RoundTrip) })
			testsim.CallSteadily(t, c, 7*time.Second, func(n *node.Node, i int) error {
				undecidable := c.Now() < rise+3*d.RoundTrip
				err := testsim.CallOwner(t.Context(), testsim.PlainCall, n, i)
				if errors.Is(err, testsim.ErrTakeover) && undecidable {
					takeovers.Add(1)
					err = nil
				}
				return errors.Join(err, testsim.CallOwner(t.Context(), testsim.HandoffCall, n, i))
			})
			durable.Wait()
			t.Logf("%d calls ran on a fallback owner during the first round trips", takeovers.Load())
		})
	})
}

func TestDistantVotersElectANewLeader(t *testing.T) {
	d := testsim.Distance{RoundTrip: 300 * time.Millisecond, All: true}
	entitytest.Test(t, d.Config(3), serveWallets, func(t *testing.T, c *sim.Cluster) {
		useWallets(t, c, time.Second, node.DefaultCallTimeout)
		leader := storeLeader(t, c)
		var survivor *node.Node
		for i := range c.Len() {
			if c.Member(i).Name == leader {
				c.PowerOff(i)
			} else {
				survivor = c.Node(i)
			}
		}
		began := time.Now()
		c.Eventually(t, 15*time.Second, func() error {
			_, err := deposit.Call(t.Context(), survivor, "after", &struct{}{})
			return err
		})
		t.Logf("the store was down for %v", time.Since(began))
	})
}
