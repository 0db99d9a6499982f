package shard_test

import (
	"context"
	"errors"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var smallTable = router.Params{Partitions: 256}

func TestFunctionStartsWithTheStateThatItsLastCallHasLeft(t *testing.T) {
	queued := rpc.NewMethod[struct{}, struct{}]("values.Queued", rpc.Concurrency(1))
	var mu sync.Mutex
	runs := map[string]int{}
	var isOver atomic.Bool
	setup := func(i int, n *node.Node) {
		g, _ := shard.New(n, "values", func(ctx context.Context, key string) error {
			if isOver.Load() {
				return nil
			}
			count, err := values.Get.Call(context.Background(), n, nil, rpc.Key(key))
			mu.Lock()
			if err != nil || *count != runs[key] {
				t.Errorf("after %d runs, key %s starts without their state (%v)", runs[key], key, err)
			}
			runs[key]++
			next := runs[key]
			mu.Unlock()
			<-ctx.Done()
			var by string
			_, queueErr := queued.Call(context.Background(), n, nil, rpc.Key(key))
			_, err = values.Set.Call(context.Background(), n, &next, rpc.Key(key), rpc.AnsweredBy(&by))
			if err = errors.Join(queueErr, err); !isOver.Load() && (err != nil || by != n.Name()) {
				t.Errorf("the last call of %s was served by %q: %v", n.Name(), by, err)
			}
			return nil
		})
		values.ServeWithHandoff(i, n)
		queued.Handle(n, func(context.Context, *struct{}) (*struct{}, error) {
			time.Sleep(10 * time.Millisecond)
			return nil, nil
		})
		g.Set(newLedger(100).keys)
	}
	testsim.Test(t, sim.Config{Table: smallTable, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		defer isOver.Store(true)
		for i := range 3 {
			must(t, errors.Join(c.Stop(i), c.Boot(i)))
			time.Sleep(5 * time.Second)
		}
		mu.Lock()
		defer mu.Unlock()
		if len(runs) != 100 || runs["0"] < 2 {
			t.Errorf("the keys have not moved: %v", runs)
		}
	})
}

func TestStuckFunctionHoldsItsPartitionLikeACall(t *testing.T) {
	l := newLedger(1000)
	var isStuck, interrupted atomic.Bool
	l.work = func(ctx context.Context, key string) error {
		for <-ctx.Done(); key == "7" && isStuck.Load(); {
			time.Sleep(100 * time.Millisecond)
		}
		return nil
	}
	l.test(t, sim.Config{Nodes: 2, Table: smallTable, Setup: l.setup}, func(t *testing.T, c *sim.Cluster) {
		defer isStuck.Store(false)
		l.awaitRunning(t, 2*time.Second, 1000, 0, 1)
		table := c.Node(0).TableOf("jobs")
		partition, name := table.Lookup("7")
		for i := range 2 { // The functions run already, so they must restart.
			must(t, c.Node(i).OnHandoff("jobs", node.Handoff{
				Export:    func(uint32, io.Writer) error { return nil },
				Import:    func(*node.Arrival) error { return nil },
				Interrupt: func(p uint32) { interrupted.Store(p == partition) },
			}))
		}
		time.Sleep(5 * time.Second)
		others := 0
		for _, key := range l.keys {
			if table.Partition(key) != partition {
				others++
			}
		}
		owner, _ := strconv.Atoi(name[1:])
		isStuck.Store(true)
		stopped := make(chan error, 1)
		go func() { stopped <- c.Stop(owner) }()
		time.Sleep(2 * time.Second)
		l.awaitRunning(t, time.Second, others, 1-owner)
		if err := <-stopped; !errors.Is(err, node.ErrStateLeft) || !interrupted.Load() {
			t.Errorf("Stop: %v; interrupted: %v", err, interrupted.Load())
		}
	})
}

func TestLeavingNodeThatAwaitsItsCallDelaysNoMove(t *testing.T) {
	slow := rpc.NewMethod[struct{}, struct{}]("other.Slow")
	l := newLedger(1000)
	setup := func(i int, n *node.Node) {
		l.setup(i, n)
		slow.Handle(n, func(context.Context, *struct{}) (*struct{}, error) {
			time.Sleep(8 * time.Second)
			return nil, nil
		})
	}
	l.test(t, sim.Config{Nodes: 4, Table: smallTable, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		l.awaitRunning(t, 2*time.Second, 1000, 0, 1, 2, 3)
		time.Sleep(time.Second)
		l.mu.Lock()
		l.maxIdle = 0
		l.mu.Unlock()
		var deploy sync.WaitGroup
		for i := range 2 {
			deploy.Go(func() {
				_, err := slow.Call(t.Context(), c.Node(i), nil, rpc.Peer("n003"), rpc.Timeout(time.Minute))
				must(t, err)
			})
			time.Sleep(time.Second)
			deploy.Go(func() { must(t, c.Stop(i)) })
		}
		deploy.Wait()
		l.awaitRunning(t, 2*time.Second, 1000, 2, 3)
		if t.Log("idle:", l.maxIdle); l.maxIdle > 500*time.Millisecond {
			t.Errorf("a key was idle for %v", l.maxIdle)
		}
	})
}

func TestNodesThatStartTogetherRunNoKeyTwice(t *testing.T) {
	l := newLedger(20)
	setup := func(i int, n *node.Node) {
		if i > 0 {
			l.setup(i, n)
		}
	}
	cfg := sim.Config{Stagger: -1, Table: smallTable, Setup: setup, Link: sim.Link{Latency: sim.Constant(15 * time.Millisecond)}}
	l.test(t, cfg, func(t *testing.T, _ *sim.Cluster) { l.awaitRunning(t, 2*time.Second, 20, 1, 2) })
}
