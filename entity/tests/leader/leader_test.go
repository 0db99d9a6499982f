//go:build process && linux

package leader

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// commitProbe commits to a store every few milliseconds, and records the pauses between successes.
type commitProbe struct {
	mu      sync.Mutex
	began   time.Time     // of the latest successful commit
	acked   time.Time     // of the same
	longest time.Duration // between two acknowledgements
}

func (p *commitProbe) run(ctx context.Context, s store.Store) {
	txns := []store.Txn{{Remove: []store.MessageID{{Target: store.EntityID{Kind: "kind"}, ID: "no such timer"}}}} // a write that may be repeated
	for tick := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-tick {
		began := time.Now()
		if outcomes, err := s.Commit(ctx, txns); err != nil || outcomes[0].Err != nil {
			continue
		}
		p.mu.Lock()
		p.began, p.acked, p.longest = began, time.Now(), max(p.longest, time.Since(p.acked))
		p.mu.Unlock()
	}
}

// measure calls f, and waits for a commit that begins after it. It returns the longest pause.
func (p *commitProbe) measure(t *testing.T, f func()) (longest time.Duration) {
	t.Helper()
	await := func() {
		since := time.Now()
		testkit.EventuallyWithReason(t, testkit.Timeout, func() (done bool) {
			p.mu.Lock()
			defer p.mu.Unlock()
			if done = p.began.After(since); done {
				longest, p.longest = p.longest, 0
			}
			return done
		}, func() string { return "commits do not resume" })
	}
	await()
	f()
	await()
	return longest
}

// The leader of the built-in store is killed under load, and every fifth never returns. Then all
// members restart in turn. No call fails, and none is lost or applied twice.
func TestLeaderKills(t *testing.T) {
	// Six busy processes share the machine, and by default would take a wait for a CPU for a failure.
	// A killed process resets its connections, so the timeout does not delay its detection.
	const probeTimeout = time.Second
	// A voter exits with status 1 unless a spare has copied the store in time. After a long run, that takes over 8 s.
	c := workload.StartEntityWorkers(t, 5, probeTimeout, fixture.Config{Store: fixture.Builtin, Flags: []string{"--drain-timeout", "1m"}})
	rate := testkit.Size(1000.0, 2000)
	maxInFlight := int64(64)
	if testkit.EnforcesTargets() {
		maxInFlight = 5000
	}
	counters := workload.StartCounters(c, rate, maxInFlight)
	probe := new(commitProbe)
	ctx, probing, _ := fixture.Background(t)
	probing.Go(func() { probe.run(ctx, c.Records) })

	var pauses []time.Duration
	for kill := range testkit.Size(3, 30) {
		counters.AwaitCalls(int64(rate / 2))
		leader := c.Leader()
		pauses = append(pauses, probe.measure(t, leader.Kill))
		t.Logf("commits resumed %v after the kill of %s", pauses[kill].Round(time.Millisecond), leader.Name)
		if kill%5 == 1 {
			c.Remove(leader)
			c.Add()
		} else {
			leader.Start()
		}
		c.Settle("counter")
	}
	rolling := probe.measure(t, func() {
		for _, n := range c.Nodes() {
			n.Restart()
			c.Settle("counter")
		}
	})
	counters.Check()

	if slices.Sort(pauses); len(pauses) > 0 {
		t.Logf("commits resumed after p50 %v (target: 1.5s), at most %v (target: 3s)", pauses[len(pauses)/2].Round(time.Millisecond), pauses[len(pauses)-1].Round(time.Millisecond))
	}
	t.Logf("a rolling restart paused commits for at most %v (target: 300ms)", rolling.Round(time.Millisecond))
}
