package sim_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// testDeadSidecar runs test for each way in which node 1, the second of two servers, can lose all TCP. key belongs to node 0.
func testDeadSidecar(t *testing.T, test func(t *testing.T, c *sim.Cluster, key string)) {
	for name, kill := range map[string]func(*sim.LinkControl){
		"closes": func(l *sim.LinkControl) { l.Set(func(l *sim.Link) { l.RefuseDials = true }).Close() },
		"resets": func(l *sim.LinkControl) { l.Set(rejectTCP).Reset() },
	} {
		for _, nodes := range []int{2, 3} {
			t.Run(fmt.Sprint(name, ", ", nodes, " nodes"), func(t *testing.T) {
				testsim.Test(t, sim.Config{Nodes: nodes, Table: testTable, Setup: serveOnTwo, Node: noEpochLifetime}, func(t *testing.T, c *sim.Cluster) {
					values.SetAll(t, c.Node(1), 1)
					kill(c.Link(0, 1))
					if nodes > 2 {
						kill(c.Link(2, 1))
					}
					test(t, c, valuesKeyOf(c, 0))
				})
			})
		}
	}
}

// settleTime is a few round trips.
const settleTime = 10 * time.Millisecond

func TestStallBesideADeadSidecarLeavesNoTakeoverAndNoStaleCache(t *testing.T) {
	for _, stall := range []time.Duration{80 * time.Millisecond, 700 * time.Millisecond} { // The second outlasts a gossip ping.
		testDeadSidecar(t, func(t *testing.T, c *sim.Cluster, key string) {
			epoch := func() string {
				epoch, err := values.Epoch.Call(t.Context(), c.Node(0), nil, rpc.Key(key))
				if err != nil {
					t.Fatal(err)
				}
				return *epoch
			}
			isServedBySecond := func(timeout time.Duration) bool {
				_, err := values.Set.Call(t.Context(), c.Node(1), new(2), rpc.Key(key), rpc.Timeout(timeout))
				return err == nil
			}
			before := epoch()
			c.Pause(0)
			resumeAt := time.Now().Add(stall)
			if !isServedBySecond(stall) {
				t.Fatal("the stall has caused no takeover")
			}
			time.Sleep(time.Until(resumeAt))
			c.Resume(0)
			time.Sleep(settleTime)
			if epoch() == before {
				t.Errorf("after a stall of %v, the owner's cache is stale", stall)
			}
			for i := range 10 { // long enough for both servers to check their links
				before = epoch()
				if isServedBySecond(2 * time.Second) {
					t.Fatalf("after a stall of %v, it has served the key of a server that answers", stall)
				}
				if i == 1 && epoch() != before {
					t.Error("the notice is repeated after its delivery")
				}
			}
		})
	}
}

func TestStallBesideADeadSidecarEndsTheEpochsOfManyPartitions(t *testing.T) {
	testDeadSidecar(t, func(t *testing.T, c *sim.Cluster, _ string) {
		var keys []string
		for i := range 1000 {
			if _, owner := c.Node(0).TableOf("values").Lookup(fmt.Sprint(i)); owner == "n000" {
				keys = append(keys, fmt.Sprint(i))
			}
		}
		epochsOn := func(i int) []string {
			epochs := make([]string, len(keys))
			var calls sync.WaitGroup
			for k, key := range keys {
				calls.Go(func() {
					if epoch, err := values.Epoch.Call(t.Context(), c.Node(i), nil, rpc.Key(key)); err == nil {
						epochs[k] = *epoch
					}
				})
			}
			calls.Wait()
			return epochs
		}
		before := epochsOn(0)
		c.Pause(0)
		epochsOn(1)
		c.Resume(0)
		time.Sleep(5 * settleTime)
		for k, epoch := range epochsOn(0) {
			if epoch == before[k] {
				t.Fatalf("the owner's cache of key %s is stale", keys[k])
			}
		}
	})
}

func TestStallBesideADeadSidecarLeavesNoFollowerOnTheSecondServer(t *testing.T) {
	testDeadSidecar(t, func(t *testing.T, c *sim.Cluster, key string) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var messages atomic.Int64
		c.Pause(0)
		go func() {
			for range values.Watch.Follow(ctx, c.Node(1), key, func(*string) *struct{} { return nil }) {
				messages.Add(1)
			}
		}()
		time.Sleep(80 * time.Millisecond)
		c.Resume(0)
		time.Sleep(time.Second)
		served := messages.Load()
		if time.Sleep(2 * time.Second); served == 0 || messages.Load() > served {
			t.Errorf("the second server has sent %d messages, and later %d", served, messages.Load()-served)
		}
	})
}
