package simtest

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var (
	crunch       = rpc.NewMethod[struct{}, struct{}]("crunch.Run")
	crunchers    = entity.New[int]("crunch", entity.InMemory())
	crunchEntity = entity.NewMethod[struct{}, struct{}](crunchers, "Run")
)

// machine has two cores. A call needs one for 40 ms, so it serves 50 calls a second; machine 0 serves only 10.
type machine struct {
	cores chan struct{}
	cost  time.Duration
}

func newMachine(i int) machine {
	m := machine{cores: make(chan struct{}, 2), cost: 40 * time.Millisecond}
	if i == 0 {
		m.cost *= 5
	}
	return m
}

func (m machine) work(ctx context.Context, none *struct{}) (*struct{}, error) {
	select {
	case m.cores <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	time.Sleep(m.cost)
	<-m.cores
	return none, nil
}

func TestBalancingRelievesASlowMachine(t *testing.T) {
	plain := func(i int, n *node.Node) { crunch.Handle(n, newMachine(i).work) }
	auto := func(i int, n *node.Node) {
		rpc.NewMethod[struct{}, struct{}](crunch.Name(), rpc.Concurrency(rpc.Auto)).Handle(n, newMachine(i).work)
	}
	entities := func(i int, n *node.Node) {
		m := newMachine(i)
		crunchEntity.Handle(entity.NewHost(n), func(ctx *entity.Context, _ *int, none *struct{}) (*struct{}, error) {
			return m.work(ctx, none)
		})
	}
	for name, c := range map[string]struct {
		nodes int
		setup func(int, *node.Node)
	}{
		"plain":    {nodes: 5, setup: plain},
		"auto":     {nodes: 5, setup: auto},
		"entities": {nodes: 3, setup: entities},
	} {
		cfg := sim.Config{Nodes: c.nodes, Setup: c.setup, Node: func(_ int, cfg *node.Config) {
			cfg.Rebalance = true
		}}
		t.Run(name, func(t *testing.T) { testsim.Test(t, cfg, checkRelief) })
	}
}

func checkRelief(t *testing.T, c *sim.Cluster) {
	const settled = 5
	random := rand.New(rand.NewPCG(1, 2))
	rounds := make([]crunchRound, settled+testkit.Size(3, 100))
	for i := range rounds {
		rounds[i].offerLoad(t.Context(), c, random)
	}
	changes := 0
	for i := range rounds {
		r := &rounds[i]
		r.calls.Wait()
		failed := float64(r.failed.Load()) / float64(r.sent)
		t.Logf("round %d: %.1f %% failed; the slow machine has %d partitions", i, 100*failed, r.partitions)
		switch {
		case i == 0 && failed < 0.05:
			t.Error("the slow machine is not overloaded")
		case i >= settled && failed >= 0.01:
			t.Errorf("too many calls failed in round %d", i)
		case i > settled && r.partitions != rounds[i-1].partitions:
			changes++
		}
	}
	if changes > testkit.Size(1, 6) { // few calls reach it, so the measurements are noisy
		t.Errorf("its partitions have changed %d more times", changes)
	}
}

// crunchRound holds the calls that start during one round of balancing.
type crunchRound struct {
	calls      sync.WaitGroup
	sent       int
	failed     atomic.Int64
	partitions int // of the slow machine, at the end
}

// offerLoad starts 25 calls per node and second, at random times.
func (r *crunchRound) offerLoad(ctx context.Context, c *sim.Cluster, random *rand.Rand) {
	meanGap := float64(time.Second) / float64(25*c.Len())
	for end := c.Now() + rebalance.Interval; c.Now() < end; r.sent++ {
		n := c.Node(r.sent % c.Len())
		key := strconv.Itoa(random.IntN(5000))
		r.calls.Go(func() {
			if _, err := crunch.Call(ctx, n, &struct{}{}, rpc.Key(key), rpc.Timeout(2*time.Second)); err != nil {
				r.failed.Add(1)
			}
		})
		time.Sleep(time.Duration(meanGap * random.ExpFloat64()))
	}
	r.partitions = len(c.Node(0).TableOf("crunch").Owned(c.Member(0).Name))
}
