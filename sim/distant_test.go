package sim_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/entitytest"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

type transfer struct{ To string }

var (
	plainCall      = rpc.NewMethod[struct{}, bool]("plain.IsTakeover")
	idempotentCall = rpc.NewMethod[struct{}, bool]("plain.Read", rpc.Idempotent())
	handoffCall    = rpc.NewMethod[struct{}, bool]("kept.IsTakeover")

	wallets = entity.New[int]("wallet")
	deposit = entity.NewMethod[struct{}, struct{}](wallets, "Deposit")
	pay     = entity.NewMethod[transfer, struct{}](wallets, "Pay", entity.Participants(wallets, "To"))
	balance = entity.NewQuery[struct{}, int](wallets, "Balance")
)

func serveMeshCalls(_ int, n *node.Node) {
	isTakeover := func(ctx context.Context, _ *struct{}) (*bool, error) {
		info, _ := rpc.InfoFrom(ctx)
		return &info.Failover, nil
	}
	plainCall.Handle(n, isTakeover)
	idempotentCall.Handle(n, isTakeover)
	handoffCall.Handle(n, isTakeover)
	err := n.OnHandoff("kept", node.Handoff{
		Export: func(uint32, io.Writer) error { return nil },
		Import: func(*node.Arrival) error { return nil },
	})
	if err != nil {
		panic(err)
	}
}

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

// distance describes a network on which the first node, or every node, is far from all others.
type distance struct {
	roundTrip time.Duration
	all       bool
}

func forEachDistance(t *testing.T, test func(*testing.T, distance)) {
	for _, roundTrip := range []time.Duration{110 * time.Millisecond, 300 * time.Millisecond} {
		for _, all := range []bool{false, true} {
			d := distance{roundTrip, all}
			t.Run(fmt.Sprintf("%v,all=%v", roundTrip, all), func(t *testing.T) { test(t, d) })
		}
	}
}

// apply gives the links the round trip, with a jitter of a fifth.
func (d distance) apply(c *sim.Cluster) {
	slow := func(l *sim.Link) { l.Latency = sim.Uniform(d.roundTrip*4/10, d.roundTrip*6/10) }
	if d.all {
		c.Change(nil, nil, slow)
		return
	}
	c.Change([]int{0}, nil, slow)
	c.Change(nil, []int{0}, slow)
}

// fromTheStart returns a configuration whose nodes have never seen a faster network.
func (d distance) fromTheStart(cfg sim.Config) sim.Config {
	cfg.Link = sim.Link{Latency: sim.Uniform(d.roundTrip*4/10, d.roundTrip*6/10)}
	return cfg
}

// start makes the network distant before the test's calls. A single distant node restarts, so that nobody has
// measured it, and it has measured nobody.
func (d distance) start(t *testing.T, c *sim.Cluster) {
	if d.all {
		return
	}
	if err := c.Stop(0); err != nil {
		t.Fatal(err)
	}
	c.MustConverge(t, time.Minute)
	d.apply(c)
	if err := errors.Join(c.Boot(0), c.AwaitReady(t.Context(), 0)); err != nil {
		t.Fatal(err)
	}
	c.MustConverge(t, time.Minute)
}

func (d distance) config(nodes int) sim.Config {
	cfg := sim.Config{Nodes: nodes, Table: testTable, Setup: serveMeshCalls}
	if d.all {
		return d.fromTheStart(cfg)
	}
	return cfg
}

// callSteadily starts 50 calls a second, from all running nodes in turn, and reports the first few that fail.
func callSteadily(t *testing.T, c *sim.Cluster, duration time.Duration, call func(n *node.Node, i int) error) {
	const gap = 20 * time.Millisecond
	var calls sync.WaitGroup
	var failed atomic.Int64
	for i := range int(duration / gap) {
		if n := c.Node(i % c.Len()); n != nil {
			calls.Go(func() {
				if err := call(n, i); err != nil && failed.Add(1) <= 3 {
					t.Errorf("call %d from %s: %v", i, n.Name(), err)
				}
			})
		}
		time.Sleep(gap)
	}
	calls.Wait()
	if failed.Load() > 0 {
		t.Errorf("%d of %d calls failed", failed.Load(), duration/gap)
	}
}

var errTakeover = errors.New("it ran on a fallback owner")

func callOwner(ctx context.Context, m rpc.Method[struct{}, bool], c rpc.Caller, i int) error {
	takeover, err := m.Call(ctx, c, &struct{}{}, rpc.Key(fmt.Sprint("key-", i)))
	if err == nil && *takeover {
		return errTakeover
	}
	return err
}

func sumOfCounter(c *sim.Cluster, name string) (sum uint64) {
	for i := range c.Len() {
		if n := c.Node(i); n != nil {
			sum += n.Stats()[name]
		}
	}
	return sum
}

func TestDistantOwnersServeTheirKeys(t *testing.T) {
	forEachDistance(t, func(t *testing.T, d distance) {
		sim.Test(t, d.config(5), func(t *testing.T, c *sim.Cluster) {
			d.start(t, c)
			client, err := c.Client(t.Context(), 1)
			if err != nil {
				t.Fatal(err)
			}
			callSteadily(t, c, testkit.Size(10*time.Second, time.Minute), func(n *node.Node, i int) error {
				ctx := t.Context()
				return errors.Join(callOwner(ctx, plainCall, n, i), callOwner(ctx, handoffCall, n, i), callOwner(ctx, handoffCall, client, i))
			})
			if got := sumOfCounter(c, "suspicions"); got > 0 {
				t.Errorf("%d suspicions", got)
			}
		})
	})
}

func TestDistantNodesServeDurableEntities(t *testing.T) {
	forEachDistance(t, func(t *testing.T, d distance) {
		entitytest.Test(t, d.config(4), serveWallets, func(t *testing.T, c *sim.Cluster) {
			d.start(t, c)
			leader := storeLeader(t, c)
			useWallets(t, c, testkit.Size(5*time.Second, time.Minute), node.DefaultCallTimeout)
			if got := sumOfCounter(c, "failovers"); got > 0 {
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
	callSteadily(t, c, duration, func(n *node.Node, i int) (err error) {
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
	forEachDistance(t, func(t *testing.T, d distance) {
		cfg := sim.Config{Nodes: 4, Table: testTable, Setup: serveMeshCalls}
		entitytest.Test(t, cfg, serveWallets, func(t *testing.T, c *sim.Cluster) {
			rise := c.Now() + 3*time.Second
			time.AfterFunc(rise-c.Now(), func() { d.apply(c) })
			var takeovers atomic.Int64
			var durable sync.WaitGroup
			durable.Go(func() { useWallets(t, c, 7*time.Second, node.DefaultCallTimeout+10*d.roundTrip) })
			callSteadily(t, c, 7*time.Second, func(n *node.Node, i int) error {
				undecidable := c.Now() < rise+3*d.roundTrip
				err := callOwner(t.Context(), plainCall, n, i)
				if errors.Is(err, errTakeover) && undecidable {
					takeovers.Add(1)
					err = nil
				}
				return errors.Join(err, callOwner(t.Context(), handoffCall, n, i))
			})
			durable.Wait()
			t.Logf("%d calls ran on a fallback owner during the first round trips", takeovers.Load())
		})
	})
}

func TestDeadDistantOwnerFailsOverInProportion(t *testing.T) {
	const maxRoundTrips = 12
	forEachDistance(t, func(t *testing.T, d distance) {
		sim.Test(t, d.config(5), func(t *testing.T, c *sim.Cluster) {
			d.start(t, c)
			callSteadily(t, c, 10*time.Second, func(n *node.Node, i int) error { return callOwner(t.Context(), plainCall, n, i) })
			key := ownedBy(c, 1, 0, 2)[0]
			c.PowerOff(0)
			began := time.Now()
			takeover, err := idempotentCall.Call(t.Context(), c.Node(1), &struct{}{}, rpc.Key(key))
			took := time.Since(began)
			t.Logf("failover took %v", took)
			if err != nil || !*takeover || took > maxRoundTrips*d.roundTrip {
				t.Errorf("%v after %v", err, took)
			}
		})
	})
}

func TestDistantVotersElectANewLeader(t *testing.T) {
	d := distance{roundTrip: 300 * time.Millisecond, all: true}
	entitytest.Test(t, d.config(3), serveWallets, func(t *testing.T, c *sim.Cluster) {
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
