//go:build process && linux

package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

// CounterCount is the number of counters that Counters calls.
const CounterCount = 100_000

// Bump adds to a counter of an entity worker, and returns its value.
var Bump = rpc.NewMethod[int, int]("counter.Bump")

// CounterKey returns the key of counter i.
func CounterKey(i int) string { return fmt.Sprint("counter-", i) }

// Counters increments random counters at a fixed rate.
//
// Invariant: a counter has one call at a time, so its value is known, apart from the calls with an unknown outcome.
type Counters struct {
	t     *testing.T
	local *node.Node
	stop  func()
	began time.Time

	counts  [CounterCount]atomic.Int64 // last value returned to a caller
	unknown [CounterCount]atomic.Int64 // later calls whose outcome is unknown
	called  [CounterCount]atomic.Bool
	busy    [CounterCount]sync.Mutex
	calls   atomic.Int64
	failed  atomic.Int64
	wrong   atomic.Int64
}

// StartCounters makes rate calls per second from the cluster's Local member. It skips calls while maxInFlight are
// under way, which adapts the rate to a slow machine.
func StartCounters(cluster *entityfixture.Cluster, rate float64, maxInFlight int64) *Counters {
	ctx, running, stop := fixture.Background(cluster.T)
	c := &Counters{t: cluster.T, local: cluster.Local, stop: stop}
	if cluster.Store.URL == "" {
		c.all(func(i int) { c.bump(i, 0) }) // activates all counters, so that they are handed off
		c.calls.Store(0)
	}
	c.began = time.Now()
	running.Go(func() { c.run(ctx.Done(), rate, maxInFlight) })
	return c
}

// run sends calls at a fixed rate until stop is closed.
func (c *Counters) run(stop <-chan struct{}, rate float64, maxInFlight int64) {
	var calls sync.WaitGroup
	var underWay atomic.Int64
	defer calls.Wait()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for began, sent := time.Now(), 0; ; {
		select {
		case <-tick.C:
		case <-stop:
			return
		}
		for due := int(time.Since(began).Seconds() * rate); sent < due; sent++ {
			i := rand.IntN(CounterCount)
			if underWay.Load() >= maxInFlight || !c.busy[i].TryLock() {
				continue
			}
			underWay.Add(1)
			calls.Go(func() {
				defer underWay.Add(-1)
				defer c.busy[i].Unlock()
				c.bump(i, 1)
			})
		}
	}
}

// all calls f for every counter, concurrently.
func (c *Counters) all(f func(i int)) {
	var next atomic.Int64
	var calls sync.WaitGroup
	for range 100 {
		calls.Go(func() {
			for i := next.Add(1) - 1; i < CounterCount; i = next.Add(1) - 1 {
				f(int(i))
			}
		})
	}
	calls.Wait()
}

// bump adds to counter i and checks the reply against the expected value.
func (c *Counters) bump(i, by int) {
	key, began := CounterKey(i), time.Now()
	got, err := Bump.Call(context.Background(), c.local, &by, rpc.Key(key), rpc.Timeout(testkit.Timeout))
	c.calls.Add(1)
	c.called[i].Store(true)
	if err != nil {
		c.failed.Add(1)
		if !rpc.NotExecuted(err) {
			c.unknown[i].Add(int64(by))
		}
		if c.failed.Load() <= 3 {
			c.t.Logf("%s: after %v: %v", key, time.Since(began), err)
		}
		return
	}
	if least := c.counts[i].Load() + int64(by); int64(*got) < least || int64(*got) > least+c.unknown[i].Load() {
		c.wrong.Add(1)
		c.t.Errorf("%s: %d; want %d, and at most %d more", key, *got, least, c.unknown[i].Load())
	}
	c.counts[i].Store(int64(*got))
	c.unknown[i].Store(0)
}

// Increment makes one more call, to counter i.
func (c *Counters) Increment(i int) {
	c.busy[i].Lock()
	defer c.busy[i].Unlock()
	c.bump(i, 1)
}

// AwaitCalls waits until n further calls have completed.
func (c *Counters) AwaitCalls(n int64) {
	c.t.Helper()
	want := c.calls.Load() + n
	testkit.Eventually(c.t, testkit.Timeout, "the calls complete", func() bool { return c.calls.Load() >= want })
}

// Check ends the load, and reads the counters. No call may have failed, and none may be lost or applied twice.
func (c *Counters) Check() {
	c.t.Helper()
	c.stop()
	calls := c.calls.Load()
	rate := float64(calls) / time.Since(c.began).Seconds()
	c.all(func(i int) {
		if c.called[i].Load() {
			c.bump(i, 0)
		}
	})
	c.t.Logf("%d calls at %.0f/s, %d failed, %d lost or doubled", calls, rate, c.failed.Load(), c.wrong.Load())
	if c.failed.Load() > 0 {
		c.t.Error("calls failed")
	}
}
