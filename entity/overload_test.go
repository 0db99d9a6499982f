package entity_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

const handlerTime = 20 * time.Millisecond

// offer calls one entity at a multiple of its capacity for d. It returns the share of the capacity
// that produced replies during the second half of d, and the number of failed calls.
func (h *harness) offer(t *testing.T, c rpc.Caller, key string, load float64, timeout, d time.Duration) (goodput float64, failed int64) {
	var calls sync.WaitGroup
	var good, bad atomic.Int64
	for start := time.Now(); time.Since(start) < d; <-time.After(time.Duration(float64(handlerTime) / load)) {
		calls.Go(func() {
			if _, err := h.add.Call(t.Context(), c, key, new(1), rpc.Timeout(timeout)); err != nil {
				bad.Add(1)
			} else if at := time.Since(start); at > d/2 && at <= d {
				good.Add(1)
			}
		})
	}
	calls.Wait()
	return float64(good.Load()) / float64(d/2/handlerTime), bad.Load()
}

func TestGoodputUnderOverload(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		from             int // node 0 owns the key
		timeout, latency time.Duration
	}{
		{0, 50 * time.Millisecond, 0},
		{0, 200 * time.Millisecond, 0},
		{1, 100 * time.Millisecond, time.Millisecond},
		{1, 300 * time.Millisecond, 20 * time.Millisecond},
	} {
		for _, load := range []float64{1.2, 2, 10} {
			t.Run(fmt.Sprintf("from %d timeout %v load %v", tc.from, tc.timeout, load), func(t *testing.T) {
				h := newHarness(t)
				h.pause = handlerTime
				cfg := h.simulation(1 + tc.from)
				cfg.Link.Latency = sim.Constant(tc.latency)
				cfg.Node = func(_ int, cfg *node.Config) { cfg.Limits.ProbeTimeout = time.Second }
				testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
					key := h.fundedKeys(t, c.Node(0), 1)[0]
					goodput, failed := h.offer(t, c.Node(tc.from), key, load, tc.timeout, time.Second+time.Duration(float64(10*tc.timeout)/load))
					if goodput < 0.8 {
						t.Errorf("goodput is %.0f %% of the capacity; want at least 80 %%", 100*goodput)
					}
					// The caller retries a call that was shed, within its budget.
					attempts := failed + int64(c.Node(tc.from).Stats()["retries"])
					if shed := int64(metric(c.Node(0), "_shed_total")); shed < failed*9/10 || shed > attempts || shed == 0 {
						t.Errorf("%d calls failed, and %d are counted", failed, shed)
					}
					if lines := strings.Count(h.log.String(), "overloaded entity rejected a call"); lines < 1 || lines > 5 {
						t.Errorf("%d log lines; want 1 to 5", lines)
					}
				})
			})
		}
	}
}

// Calls that can meet their deadlines are not shed, even if they barely do or one call stalls.
func TestBurstWithinDeadlineIsServed(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.actions["stall"] = func(*entity.Context, *node.Node, *Account) (string, error) {
		<-time.After(3 * time.Second)
		return "", nil
	}
	h.actions["work"] = func(*entity.Context, *node.Node, *Account) (string, error) { <-time.After(handlerTime); return "", nil }
	testsim.Test(t, h.simulation(1), func(t *testing.T, c *sim.Cluster) {
		for _, act := range []string{"work", "stall"} {
			if err := h.do.Notify(t.Context(), c.Node(0), "x", &act); err != nil {
				t.Fatal(err)
			}
		}
		var calls sync.WaitGroup
		for range 95 {
			calls.Go(func() {
				if _, err := h.do.Call(t.Context(), c.Node(0), "x", new("work"), rpc.Timeout(5*time.Second)); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
	})
}

func TestHotKeyDoesNotStarveOthers(t *testing.T) {
	t.Parallel()
	for from := range 2 {
		h := newHarness(t)
		h.pause = handlerTime
		cfg := h.simulation(2)
		testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
			keys := h.fundedKeys(t, c.Node(0), 41)
			var hot sync.WaitGroup
			defer hot.Wait()
			hot.Go(func() { h.offer(t, c.Node(from), keys[40], 5, 3*time.Second, 4*time.Second) })
			time.Sleep(time.Second)
			for _, key := range keys[:40] {
				if _, err := h.add.Call(t.Context(), c.Node(from), key, new(1)); err != nil {
					t.Errorf("from node %d: %v", from, err)
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
}
