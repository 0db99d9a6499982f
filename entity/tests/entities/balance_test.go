//go:build process && linux && long

package entities

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/rebalance"
	"github.com/meshnode/meshnode/rpc"
)

// Each process completes at most 200 calls per second, whatever its CPU. With Zipf(0.99), the hottest of 10,000
// keys has a tenth of the calls, so ten is the largest cluster that can be evenly loaded.
func TestEntityGoodputWithBalancing(t *testing.T) {
	const members, keys, callers = 10, 10_000, 128
	first := startWorkers(t, members, "-profile", "lan", "-rebalance", "-work", "5ms").Node(0).Client()
	controlPlanner(t, first, "pause")
	load := &skewedLoad{counts: make([]atomic.Int64, keys)}
	stop := load.start(t, first, callers)
	defer stop()
	load.goodput(5 * time.Second) // until the queues have formed
	without := load.goodput(20 * time.Second)
	controlPlanner(t, first, "resume")
	for i := range 6 {
		t.Logf("interval %d after the resume: %.0f calls/s", i+1, load.goodput(rebalance.Interval))
	}
	with := load.goodput(20 * time.Second)
	stop()
	wrong := 0
	for i := range load.counts {
		if got, err := workload.Bump.Call(t.Context(), first, new(0), rpc.Key(workload.CounterKey(i))); err != nil || int64(*got) != load.counts[i].Load() {
			wrong++
		}
	}
	t.Logf("%.0f calls/s without balancing, %.0f with it: %.2f times; %d calls succeeded, %d failed; %d of %d counters are wrong",
		without, with, with/without, load.succeeded.Load(), load.failed.Load(), wrong, keys)
	if wrong > 0 {
		t.Error("want no wrong counter")
	}
}

func controlPlanner(t *testing.T, first rpc.Caller, action string) {
	if _, err := adminrpc.Rebalance.Call(t.Context(), first, &action); err != nil {
		t.Fatal(err)
	}
}

// skewedLoad increments counters in a closed loop, and draws them from Zipf(0.99).
type skewedLoad struct {
	counts            []atomic.Int64 // acknowledged increments, by rank
	succeeded, failed atomic.Int64
}

func (l *skewedLoad) start(t *testing.T, from rpc.Caller, callers int) (stop func()) {
	cumulative, total := make([]float64, len(l.counts)), 0.0
	for i := range cumulative {
		total += math.Pow(float64(i+1), -0.99)
		cumulative[i] = total
	}
	running, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	for range callers {
		wg.Go(func() {
			for running.Err() == nil {
				i, _ := slices.BinarySearch(cumulative, rand.Float64()*total)
				if _, err := workload.Bump.Call(t.Context(), from, new(1), rpc.Key(workload.CounterKey(i)), rpc.Timeout(testkit.Timeout)); err == nil { // all callers may queue at one key
					l.counts[i].Add(1)
					l.succeeded.Add(1)
				} else if l.failed.Add(1) == 1 {
					t.Errorf("%s: %v", workload.CounterKey(i), err)
				}
			}
		})
	}
	return func() { cancel(); wg.Wait() }
}

// goodput measures the successful calls per second.
func (l *skewedLoad) goodput(window time.Duration) float64 {
	before, began := l.succeeded.Load(), time.Now()
	time.Sleep(window)
	return float64(l.succeeded.Load()-before) / time.Since(began).Seconds()
}
