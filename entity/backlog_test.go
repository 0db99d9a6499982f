package entity_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

var threeNodes = []string{"a", "b", "c"}

// pool is a resource of one node, such as connections to a database. It keeps waiters whose calls were canceled.
type pool struct {
	mu   sync.Mutex
	free []time.Time // when each of its connections is free again
}

func (p *pool) use(ctx *entity.Context, d time.Duration) error {
	p.mu.Lock()
	end := time.Now()
	if p.free[0].After(end) {
		end = p.free[0]
	}
	end = end.Add(d)
	p.free = append(p.free[1:], end)
	p.mu.Unlock()
	return sleeping(time.Until(end))(ctx, "")
}

func newPool(size int) *pool { return &pool{free: make([]time.Time, size)} }

// The pools allow 30 messages a second, so the batch takes at least 67 s.
func TestBatchDoesNotStallItself(t *testing.T) {
	pools := map[string]*pool{"a": newPool(10), "b": newPool(10), "c": newPool(10)}
	usePool := func(ctx *entity.Context, node string) error { return pools[node].use(ctx, time.Second) }
	runJobs(t, threeNodes, usePool, func(t *testing.T, j *jobs) {
		j.add(0, numberedKeys("k", 2000)...)
		j.wantDrained(100*time.Second, 3.5, 12)
		if j.runs.Load() > 2200 {
			t.Errorf("%d runs; want at most 2,200", j.runs.Load())
		}
		j.wantNoDeadLetters()
		for _, m := range j.messages(store.Done, 2000) {
			if m.Attempts != 1 {
				t.Fatalf("waiting for a slot has counted as an attempt: %s has %d", m.ID, m.Attempts)
			}
		}
		if strings.Contains(j.log.String(), "failed to deliver") {
			t.Error("waiting for a slot was logged as a failure")
		}
	})
}

func TestSlowHandlersRunConcurrently(t *testing.T) {
	for name, nodes := range map[string][]string{"one node": {"a"}, "three nodes": threeNodes} {
		t.Run(name, func(t *testing.T) {
			runJobs(t, nodes, sleeping(10*time.Second), func(t *testing.T, j *jobs) {
				j.add(0, numberedKeys("k", 1000)...)
				j.awaitDrained(time.Minute)
				if j.runs.Load() != 1000 {
					t.Errorf("%d runs; want 1,000", j.runs.Load())
				}
			})
		})
	}
}

func TestBacklogDoesNotDelayAnotherKind(t *testing.T) { checkTimersBesideBacklog(t, 3000) }

func checkTimersBesideBacklog(t *testing.T, backlog int) {
	pools := map[string]*pool{"a": newPool(10), "b": newPool(10), "c": newPool(10)}
	usePool := func(ctx *entity.Context, node string) error { return pools[node].use(ctx, 100*time.Millisecond) }
	runJobs(t, threeNodes, usePool, func(t *testing.T, j *jobs) {
		j.add(time.Millisecond, numberedKeys("k", backlog)...)
		for _, key := range numberedKeys("other", 5) {
			if late := j.timerLateness(key); late > time.Second/4 {
				t.Errorf("a timer of another kind is %v late", late)
			}
		}
		if started := j.runs.Load(); started == 0 || started > int64(backlog)*3/4 {
			t.Errorf("%d of %d messages have started, so the timers have not met a backlog", started, backlog)
		}
		j.wantDrained(time.Duration(backlog)*time.Second/200, 3, 2) // the pools allow 300 a second
		if runs := j.runs.Load(); runs != int64(backlog) {
			t.Errorf("%d runs; want one for each of the %d timers", runs, backlog)
		}
	})
}

// The messages of one node or key are ahead of all others in the store, and take minutes.
func TestSlowDestinationDoesNotThrottleItsKind(t *testing.T) {
	const slowCount, fastCount = 1500, 1000
	for name, slowKeys := range map[string]func(j *jobs) []string{
		"node": func(j *jobs) []string { return j.keysOf("c", true, slowCount) },
		"key":  func(*jobs) []string { return slices.Repeat([]string{"slow"}, slowCount) },
	} {
		t.Run(name, func(t *testing.T) {
			var fast atomic.Int64
			slowPool := newPool(1)
			handle := func(ctx *entity.Context, node string) error {
				if ctx.Key() == "slow" || name == "node" && node == "c" {
					return slowPool.use(ctx, 100*time.Millisecond)
				}
				defer fast.Add(1)
				return sleeping(10*time.Millisecond)(ctx, node)
			}
			runJobs(t, threeNodes, handle, func(t *testing.T, j *jobs) {
				j.add(time.Millisecond, slowKeys(j)...)
				if name == "node" {
					j.add(time.Millisecond, j.keysOf("c", false, fastCount)...)
				} else {
					j.add(time.Millisecond, numberedKeys("k", fastCount)...)
				}
				took := j.await(5*time.Second, func() bool { return fast.Load() == fastCount })
				t.Logf("the other messages took %v", took)
				j.wantDrained(200*time.Second, 26, 8) // 150 s of work
				j.wantNoDeadLetters()
			})
		})
	}
}

// A full mailbox concerns one key, so it must not close the window of its node.
func TestFullMailboxDoesNotThrottleItsKind(t *testing.T) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		h := newDurableHarness(t, entity.Mailbox(1))
		release := make(chan struct{})
		h.actions["block"] = func(*entity.Context, *node.Node, *Account) (string, error) {
			<-release
			return "", nil
		}
		n := h.start("a")
		var calls sync.WaitGroup
		defer calls.Wait()
		defer close(release)
		for range 2 {
			calls.Go(func() { _, _ = h.do.Call(t.Context(), n, "hot", new("block"), rpc.Timeout(time.Hour)) })
		}
		send := func(key string) string {
			id, err := h.add.Send(t.Context(), n, key, new(1))
			if err != nil {
				t.Fatal(err)
			}
			return id
		}
		time.Sleep(time.Second)
		send("hot")
		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := h.add.Await(ctx, n, send("other")); err != nil {
			t.Error(err)
		}
	})
}

// Node c accepts calls, and answers none. It stays a member, because its gossip works.
func TestSilentOwnerDoesNotThrottleItsKind(t *testing.T) {
	var others atomic.Int64
	handle := func(ctx *entity.Context, node string) error {
		if node == "c" {
			return sleeping(time.Hour)(ctx, node)
		}
		others.Add(1)
		return nil
	}
	runJobs(t, threeNodes, handle, func(t *testing.T, j *jobs) {
		j.add(0, j.keysOf("c", true, 2000)...)
		time.Sleep(5 * time.Second)
		j.add(0, j.keysOf("c", false, 500)...)
		j.await(2*time.Second, func() bool { return others.Load() == 500 })
	})
}
