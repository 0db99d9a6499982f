package sim_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func TestChaosOperatesOnAllNodesAndRecovers(t *testing.T) {
	for _, fault := range []sim.Fault{sim.FaultJoin, sim.FaultLeave, sim.FaultRestart, sim.FaultCrash, sim.FaultPowerLoss} {
		t.Run(string(fault), func(t *testing.T) {
			var starts atomic.Int64
			cfg := sim.Config{Nodes: 3, Seed: 1, Setup: func(int, *node.Node) { starts.Add(1) }}
			testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
				var operated sync.Map
				c.Chaos(t, sim.ChaosConfig{Duration: 20 * time.Second, Faults: []sim.Fault{fault}}, func(_ context.Context, n *node.Node, _ *rand.Rand) {
					operated.Store(n.Name(), nil)
				})
				if starts.Load() == 3 {
					t.Error("no node has joined or restarted")
				}
				for i := range c.Len() {
					n := c.Node(i)
					if _, ok := operated.Load(n.Name()); !ok || len(n.Members().Names()) != c.Len() {
						t.Errorf("%s: operated: %v, members: %v", n.Name(), ok, n.Members().Names())
					}
				}
			})
		})
	}
}

func TestChaosInjectsOutages(t *testing.T) {
	cfg := withDatabase(3)
	cfg.Seed = 1
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		var failed atomic.Int64
		c.Chaos(t, sim.ChaosConfig{Faults: []sim.Fault{sim.FaultOutage}}, func(ctx context.Context, n *node.Node, _ *rand.Rand) {
			ctx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
			defer cancel()
			if database.Call(ctx, n, func() error { return nil }) != nil {
				failed.Add(1)
			}
		})
		if failed.Load() == 0 {
			t.Error("no call has failed")
		}
		for i := range c.Len() {
			startCall(t.Context(), c.Node(i)).want(t, true, nil)
		}
	})
}

func TestMaxDownLimitsTheNodesThatAreDownAtOnce(t *testing.T) {
	mostDown := func(limit int) (most int) {
		cfg := local(5)
		cfg.Seed = 9
		testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
			var mu sync.Mutex
			faults := []sim.Fault{sim.FaultCrash, sim.FaultPause}
			c.Chaos(t, sim.ChaosConfig{Faults: faults, MaxDown: limit}, func(context.Context, *node.Node, *rand.Rand) {
				down := 0
				for i := range c.Len() {
					if c.Node(i) == nil || c.Member(i).Paused() {
						down++
					}
				}
				mu.Lock()
				defer mu.Unlock()
				most = max(most, down)
			})
		})
		return most
	}
	if unlimited, limited := mostDown(0), mostDown(1); unlimited < 2 || limited != 1 {
		t.Errorf("%d nodes were down without a limit, and %d with one", unlimited, limited)
	}
}

func TestRandomSourceDependsOnlyOnSeedNodeAndNumber(t *testing.T) {
	const compared = 10 // operations
	draw := func(seed uint64, fault sim.Fault, extraDraws int) (values [2][]uint64) {
		cfg := local(2)
		cfg.Seed = seed
		testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
			c.Chaos(t, sim.ChaosConfig{Duration: 30 * time.Second, Interval: time.Second, Faults: []sim.Fault{fault}}, func(_ context.Context, n *node.Node, r *rand.Rand) {
				i := slices.Index([]string{"n000", "n001"}, n.Name())
				values[i] = append(values[i], r.Uint64())
				r.Perm(extraDraws)
				time.Sleep(time.Duration(i*extraDraws) * 100 * time.Millisecond) // The nodes then take turns in another order.
			})
		})
		return [2][]uint64{values[0][:compared], values[1][:compared]}
	}
	first := draw(1, sim.FaultLoss, 0)
	if again := draw(1, sim.FaultRestart, 5); !reflect.DeepEqual(again, first) {
		t.Errorf("other faults and draws have changed %v to %v", first, again)
	}
	all := slices.Concat(first[0], first[1], draw(2, sim.FaultLoss, 0)[0])
	if distinct := slices.Compact(slices.Sorted(slices.Values(all))); len(distinct) != len(all) {
		t.Errorf("two nodes, operations or seeds have the same value: %v", all)
	}
}

func TestOperationsSkipInterceptorsAsOtherCallsDo(t *testing.T) {
	var skipped, intercepted atomic.Int64
	cfg := local(1)
	cfg.Node = func(_ int, cfg *node.Config) {
		cfg.Interceptors.Skip = func(_ context.Context, call *rpc.Call) bool { return call.Dest.Key != "wanted" }
		cfg.Interceptors.Client = []rpc.ClientInterceptor{func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
			map[bool]*atomic.Int64{true: &intercepted, false: &skipped}[call.Dest.Key == "wanted"].Add(1)
			return next(ctx, call)
		}}
	}
	timeout := rpc.NewMethod[struct{}, struct{}]("slow.Timeout")
	cfg.Setup = func(_ int, n *node.Node) { // The handler's own timeout is an answer.
		timeout.Handle(n, func(context.Context, *struct{}) (*struct{}, error) { return nil, context.DeadlineExceeded })
	}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.Chaos(t, sim.ChaosConfig{Duration: 5 * time.Second, Faults: []sim.Fault{sim.FaultPause}}, func(ctx context.Context, n *node.Node, _ *rand.Rand) {
			_, _ = timeout.Call(ctx, n, nil, rpc.Key("wanted"))
			_, _ = timeout.Call(ctx, n, nil, rpc.Key("other"))
		})
	})
	if skipped.Load() > 0 || intercepted.Load() == 0 {
		t.Errorf("the interceptor saw %d wanted calls, and %d others", intercepted.Load(), skipped.Load())
	}
}

// Each of these callbacks could stop virtual time, if its caller held a mutex.
func TestCallbacksMayWaitDuringChaos(t *testing.T) {
	touch := rpc.NewMethod[struct{}, struct{}]("slow.Touch")
	for seed := range uint64(6) {
		cfg := withDatabase(3)
		cfg.Seed = 1 + seed
		cfg.Table.Partitions = 64
		cfg.Setup = func(_ int, n *node.Node) {
			wait := func() { _ = database.Call(context.Background(), n, func() error { return nil }) }
			time.Sleep(2 * time.Second)
			wait()
			touch.Handle(n, func(context.Context, *struct{}) (*struct{}, error) { wait(); return nil, nil })
			handoffErr := n.OnHandoff("slow", node.Handoff{
				Export: func(uint32, io.Writer) error { wait(); return nil },
				Import: func(*node.Arrival) error { wait(); return nil },
				Drop:   func(uint32) { wait() },
			})
			group, err := shard.New(n, "jobs", func(ctx context.Context, _ string) error { wait(); <-ctx.Done(); wait(); return nil })
			if err := errors.Join(handoffErr, err); err != nil {
				panic(err)
			}
			group.Set([]string{"a", "b", "c"})
		}
		testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
			faults := []sim.Fault{sim.FaultJoin, sim.FaultCrash, sim.FaultRestart, sim.FaultPowerLoss, sim.FaultOutage}
			c.Chaos(t, sim.ChaosConfig{Faults: faults, Interval: time.Second}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
				_, _ = touch.Call(ctx, n, nil, rpc.Key(fmt.Sprint(r.IntN(100))))
			})
		})
	}
}
