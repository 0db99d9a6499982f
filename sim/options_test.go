package sim_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// These tests show that options work together. meshnode sim fuzz --mesh searches for further combinations.

func poolConfig(roundTrip time.Duration) sim.Config {
	return sim.Config{Table: testTable, Setup: values.ServePool, Link: sim.Link{Latency: sim.Constant(roundTrip / 2)}}
}

func TestIdempotentPoolRecoversFromAStall(t *testing.T) {
	testsim.Test(t, poolConfig(30*time.Millisecond), func(t *testing.T, c *sim.Cluster) {
		var callers []rpc.Caller
		for range 100 {
			client, err := c.Client(t.Context(), 0)
			if err != nil {
				t.Fatal(err)
			}
			callers = append(callers, client)
		}
		time.AfterFunc(4*time.Second, func() { c.Pause(0) })
		time.AfterFunc(4500*time.Millisecond, func() { c.Resume(0) })
		median := values.LoadPool(t, callers, "n000", 0.6, 20*time.Second)
		if t.Log("median:", median); median > 60*time.Millisecond {
			t.Errorf("the median latency is %v; want the round trip and the work", median)
		}
	})
}

func TestFrozenCallerHoldsNoSlot(t *testing.T) {
	testsim.Test(t, poolConfig(time.Millisecond), func(t *testing.T, c *sim.Cluster) {
		if _, err := values.Burst.Call(t.Context(), c.Node(1), new("n000"), rpc.Peer("n001")); err != nil {
			t.Fatal(err)
		}
		c.Pause(1)
		if median := values.LoadPool(t, []rpc.Caller{c.Node(2)}, "n000", 0.6, time.Second); median > 30*time.Millisecond {
			t.Errorf("the other caller's median latency is %v", median)
		}
	})
}

// Renewals must neither exceed the caller's limit on pings, nor cost much of the capacity.
func TestLongBacklogKeepsItsLease(t *testing.T) {
	for _, roundTrip := range []time.Duration{time.Millisecond, 30 * time.Millisecond, 200 * time.Millisecond} {
		testsim.Test(t, poolConfig(roundTrip), func(t *testing.T, c *sim.Cluster) {
			began := time.Now()
			var calls sync.WaitGroup
			for range 2000 { // for 10 s
				calls.Go(func() {
					if _, err := values.Work.Call(t.Context(), c.Node(1), nil, rpc.Peer("n000"), rpc.Timeout(time.Minute)); err != nil && !t.Failed() {
						t.Error(err)
					}
				})
			}
			calls.Wait()
			if took, floods := time.Since(began), c.Node(1).Stats()["ping_floods"]; took > 13*time.Second || floods > 0 {
				t.Errorf("with a round trip of %v, the calls took %v, with %d ping floods", roundTrip, took, floods)
			}
		})
	}
}

func noEpochLifetime(_ int, cfg *node.Config) { cfg.EpochLifetime = -1 }

func TestCrashEndsOnlyTheEpochsThatItsNodeCouldServe(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 20, Setup: values.Serve, Node: noEpochLifetime}, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(time.Minute)
		table := c.Node(0).TableOf("values")
		before := values.Epochs(t, c.Node(0))
		c.Crash(7)
		c.MustConverge(t, time.Minute)
		misses := values.Misses(t, c.Node(0), before)
		if t.Log("misses:", misses); misses > 200 {
			t.Errorf("%d of 1,000 keys miss", misses)
		}
		after := values.Epochs(t, c.Node(0))
		for i, epoch := range after {
			if owners := table.Owners(table.Partition(fmt.Sprint("key-", i)), 3, nil); slices.Contains(owners, "n007") && epoch == before[i] {
				t.Fatalf("a key of %v has kept its epoch", owners)
			}
		}
	})
}

func TestAllEpochsEndIfTheLostMemberMayHaveServedAnyKey(t *testing.T) {
	for name, fault := range map[string]func(c *sim.Cluster, fillCaches func()){
		"after another change": func(c *sim.Cluster, fillCaches func()) {
			_ = c.Stop(5)
			fillCaches()
			c.Crash(4)
		},
		"not serving": func(c *sim.Cluster, fillCaches func()) {
			_ = c.Node(4).SetNodeServing(false)
			time.Sleep(time.Minute)
			fillCaches()
			c.Crash(4)
		},
		"returns": func(c *sim.Cluster, fillCaches func()) {
			c.Isolate(4)
			time.Sleep(2 * time.Minute)
			fillCaches()
			c.Heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			testsim.Test(t, sim.Config{Nodes: 6, Table: testTable, Setup: values.Serve}, func(t *testing.T, c *sim.Cluster) {
				time.Sleep(time.Minute)
				var before []string
				fault(c, func() { before = values.Epochs(t, c.Node(0)) })
				time.Sleep(time.Minute)
				if misses := values.Misses(t, c.Node(0), before); misses != len(before) {
					t.Errorf("only %d epochs have ended", misses)
				}
			})
		})
	}
}

func TestDampingLeavesAServiceTwoThirdsOfItsServers(t *testing.T) {
	cfg := sim.Config{Nodes: 13, Table: testTable, Setup: func(i int, n *node.Node) {
		if i >= 7 {
			values.Serve(i, n)
		}
	}}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		for range 6 {
			for i := 7; i < 13; i++ {
				c.Crash(i)
			}
			for i := 7; i < 13; i++ {
				_ = c.Boot(i)
				time.Sleep(time.Second)
			}
		}
		testkit.Eventually(t, 5*time.Second, "four replicas serve", func() bool { return primaries(c) >= 4 })
		if _, err := values.Get.Gather(t.Context(), c.Node(0), nil, rpc.Owners("alice", 3), rpc.Quorum(2)); err != nil {
			t.Error(err)
		}
	})
}

func TestMajorityIsNeverHeldDown(t *testing.T) {
	for seed := range testkit.Size[uint64](1, 20) {
		testsim.Test(t, sim.Config{Nodes: 9, Seed: seed + 1, Table: testTable}, func(t *testing.T, c *sim.Cluster) {
			majority := []int{0, 1, 3, 4, 6, 7}
			for _, i := range majority {
				c.Node(i).OnOwnership("mesh", func(change node.OwnershipChange) {
					if name := c.Member(i).Name; !change.New.Has(name) || change.New.IsDemoted(name) {
						t.Errorf("%s has lost its keys at %v", name, c.Now())
					}
				})
			}
			for range 5 {
				c.Partition(majority, []int{2, 5, 8})
				time.Sleep(10 * time.Second)
				c.Heal()
				time.Sleep(40 * time.Second)
			}
		})
	}
}

func TestLastServerHandsItsStateToAReturningNode(t *testing.T) {
	cfg := sim.Config{Nodes: 2, Profile: membership.Local, Table: testTable, Setup: values.ServeWithHandoff}
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		key := rpc.Key(ownedBy(c, 1, 0)[0])
		values.SetAll(t, c.Node(0), 7)
		c.PowerOff(1)
		time.AfterFunc(2*time.Second, func() { _ = c.Boot(1) })
		if err := c.Stop(0); err != nil {
			t.Fatal(err)
		}
		if got, err := values.Get.Call(t.Context(), c.Node(1), nil, key); err != nil || *got != 7 {
			t.Errorf("got %v, %v", got, err)
		}
	})
}

func TestClientCallsAnyServerThroughAContactWithoutTheService(t *testing.T) {
	replicas(t, func(context.Context, int, []byte) error { return nil }, func(t *testing.T, c *sim.Cluster) {
		client, _ := c.Client(t.Context(), 3)
		if _, err := replicate.Call(t.Context(), client, nil); err != nil {
			t.Error(err)
		}
	})
}

func TestMissedQuorumSaysWhetherARetryCanHelp(t *testing.T) {
	busy := rpc.Errorf(rpc.ResourceExhausted, "busy").After(time.Minute)
	cases := []struct {
		answers    [2]error // the third replica is dead
		quorum     int
		want       rpc.Code
		retryAfter time.Duration
	}{
		{[2]error{rpc.InvalidArgument, rpc.InvalidArgument}, 2, rpc.InvalidArgument, 0},
		{[2]error{rpc.InvalidArgument, rpc.InvalidArgument}, 3, rpc.InvalidArgument, 0},
		{[2]error{rpc.NotFound, rpc.InvalidArgument}, 2, rpc.InvalidArgument, 0},
		{[2]error{rpc.InvalidArgument, rpc.InvalidArgument}, 1, rpc.Unavailable, 0},
		{[2]error{rpc.InvalidArgument, nil}, 2, rpc.Unavailable, 0},
		{[2]error{busy, nil}, 2, rpc.Unavailable, time.Minute},
		{[2]error{busy.After(rpc.NeverRetry), busy.After(rpc.NeverRetry)}, 2, rpc.ResourceExhausted, rpc.NeverRetry},
	}
	serve := func(_ context.Context, i int, body []byte) error {
		time.Sleep(time.Duration(i+2) * 100 * time.Millisecond)
		return cases[body[0]].answers[i]
	}
	replicas(t, serve, func(t *testing.T, c *sim.Cluster) {
		c.Crash(2)
		for i, tt := range cases {
			_, err := replicate.Gather(t.Context(), c.Node(3), &[]byte{byte(i)}, rpc.Quorum(tt.quorum))
			if !errors.Is(err, tt.want) || rpc.AsError(err).RetryAfter != tt.retryAfter {
				t.Errorf("%+v: got %v", tt, err)
			}
		}
	})
}
