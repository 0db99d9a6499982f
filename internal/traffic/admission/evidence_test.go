package admission

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// Calls that wait for their entity, and calls that return at once, must not make an overload look like spare capacity.
func TestOverloadOfMixedCallsKeepsItsGoodput(t *testing.T) {
	const (
		servers = 2
		work    = 10 * time.Millisecond
		phase   = 11 * time.Second
	)
	for _, c := range []struct {
		keys int
		hits float64 // the share of the calls that do not need the pool
	}{{100, 0}, {300, 0}, {1700, 0}, {0, 0.2}, {0, 0.5}, {1700, 0.2}, {1700, 0.8}} {
		for seed := range uint64(testkit.Size(1, 3)) {
			t.Run(fmt.Sprintf("%+v seed %d", c, seed), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					p := newPool(servers)
					defer p.work.Wait()
					l := newTraffic(1, func(ctx context.Context, random float64) bool {
						uniform := (1 + math.Erf(random/math.Sqrt2)) / 2
						return uniform < c.hits || p.use(ctx, work)
					})
					capacity := float64(servers*time.Second/work) / (1 - c.hits)
					l.random = rand.New(rand.NewPCG(seed, 1))
					for range c.keys {
						l.mailboxes = append(l.mailboxes, make(chan struct{}, 1))
					}

					l.offer(capacity, phase)
					l.offer(2*capacity, phase)
					during := l.offer(5*capacity, 2*phase)
					l.offer(0.7*capacity, 5*time.Second)
					after := l.offer(0.7*capacity, 5*time.Second)
					l.finish()
					goodput := float64(during.succeeded.Load()) / (2 * phase.Seconds()) / capacity
					if goodput < 0.85 || after.failed() > 0 {
						t.Errorf("goodput is %.2f of the capacity: %v; afterwards %v", goodput, during, after)
					}
				})
			})
		}
	}
}

func TestQuickMessagesDoNotHideTheQueueOfTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const servers = 10
		p := newPool(servers)
		took, concurrency := drain(NewBackgroundQueue(nil, nil), 2000, func(random float64) {
			if random < 0 {
				time.Sleep(time.Millisecond)
			} else {
				p.use(context.Background(), time.Second)
			}
		})
		// More than five for each server would time out.
		if took > 130*time.Second || concurrency > 5*servers {
			t.Errorf("the batch has taken %v, with up to %d at once", took, concurrency)
		}
	})
}

func TestFlatLatencyProvesNothingWithoutSpareCPU(t *testing.T) {
	for _, spareCPU := range []bool{true, false} {
		c := newController(callTuning)
		c.target = 100 * time.Millisecond
		c.limited = true
		c.tick(spareCPU)
		c.evaluate(point{concurrency: 40, latency: time.Second, unloaded: time.Second, spread: 1, budget: callTimeout, flat: true},
			pressure{running: 40, waiting: 100})
		if raised := c.target > time.Second; raised != spareCPU {
			t.Errorf("with spare CPU %v, the target is %v", spareCPU, c.target)
		}
	}
}
