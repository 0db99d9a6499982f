package limiter

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/entitytest"
	"github.com/meshnode/meshnode/sim"
)

const users = 12

var limit = Limit{Burst: 5, Interval: 30 * time.Second}

// burst sends concurrent requests for every user through nodes 1 and 2, and counts the allowed ones.
func burst(ctx context.Context, t *testing.T, c *sim.Cluster, take Method, requests int64) *[users]atomic.Int64 {
	var allowed [users]atomic.Int64
	var wg sync.WaitGroup
	for user := range users {
		for i := range int(requests) {
			wg.Go(func() {
				if ok, err := take.Call(ctx, c.Node(1+i%2), fmt.Sprint(user), &limit); err != nil {
					t.Error(err)
				} else if *ok {
					allowed[user].Add(1)
				}
			})
		}
	}
	wg.Wait()
	return &allowed
}

func TestDurableDecisionsEqualSingleProcessDuringCrash(t *testing.T) {
	entitytest.Test(t, sim.Config{CheckMemory: true}, Serve, func(t *testing.T, c *sim.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		tokens := limit.Burst // the single-process bucket
		for round, requests := range []int64{3, 2, 8, 0, 8} {
			if round == 1 {
				time.AfterFunc(time.Millisecond, func() { c.PowerOff(0) }) // with calls in flight
			}
			allowed, want := burst(ctx, t, c, Durable, requests), min(tokens, requests)
			for user := range users {
				if got := allowed[user].Load(); got != want {
					t.Errorf("round %d, user %d: allowed %d, want %d", round, user, got, want)
				}
			}
			time.Sleep(limit.Interval) // virtual time
			tokens = min(tokens-want+1, limit.Burst)
		}
	})
}

func TestCrashRefillsOnlyInMemoryBucketsOfLostNode(t *testing.T) {
	entitytest.Test(t, sim.Config{CheckMemory: true}, Serve, func(t *testing.T, c *sim.Cluster) {
		burst(t.Context(), t, c, InMemory, 3)
		table := c.Node(0).TableOf("rate")
		c.Crash(0)
		c.MustConverge(t, time.Minute)
		allowed := burst(t.Context(), t, c, InMemory, 8)
		for user := range users {
			want := limit.Burst - 3
			if _, owner := table.Lookup(fmt.Sprint(user)); owner == c.Member(0).Name {
				want = limit.Burst
			}
			if got := allowed[user].Load(); got != want {
				t.Errorf("user %d: allowed %d, want %d", user, got, want)
			}
		}
	})
}
