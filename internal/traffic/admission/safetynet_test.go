package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestSafetyNetTranscript(t *testing.T) {
	var n safetyNet
	now := time.Minute
	step := func(what string, count int, took time.Duration, o outcome, want int) {
		t.Helper()
		for range count {
			n.observe(sample{began: now - took, ended: now, took: took, timeout: callTimeout, outcome: o})
		}
		if got := n.limit(pressure{at: now, timeout: callTimeout}); got != want {
			t.Fatalf("%s: the limit is %d, want %d", what, got, want)
		}
	}
	step("healthy", 100, time.Second, inTime, unlimited)
	step("an outage", 100, callTimeout, aborted, unlimited)
	step("its end", 20, time.Second, inTime, unlimited)
	step("slow, but in time", 100, 4*time.Second, inTime, unlimited)
	now += time.Minute
	step("nothing completes", 100, callTimeout, aborted, unlimited)
	step("healthy again", 20, time.Second, inTime, unlimited)
	now += time.Minute
	step("a queue grows", 80, 4*time.Second, inTime, unlimited)
	step("half time out", 10, callTimeout, aborted, unlimited)
	step("most time out", 1, callTimeout, aborted, 80)
	for _, r := range []struct {
		took time.Duration
		want int
	}{{2500 * time.Millisecond, 90}, {2800 * time.Millisecond, 101}, {2800 * time.Millisecond, 202}, {time.Second, 404}} {
		now += r.took
		step("a round", n.slots, r.took, inTime, r.want)
	}
	if n.limit(pressure{at: now, quiet: callTimeout, timeout: callTimeout}) != unlimited {
		t.Error("the limit has outlasted a timeout without waiters")
	}
}

func TestShortDeadlinesAndIdleTimeAreNoEvidence(t *testing.T) {
	for _, c := range []struct {
		left, idle time.Duration
		want       bool
	}{{callTimeout, 0, true}, {4 * time.Second, 0, false}, {callTimeout, time.Second, false}} {
		s := Slot{left: c.left, timeout: callTimeout}
		if got, isEvidence := s.sample(c.left, c.idle, true); got.outcome != aborted || isEvidence != c.want {
			t.Errorf("%+v: got %+v, %v", c, got, isEvidence)
		}
	}
}

func TestHiddenPoolKeepsItsGoodputAndRecovers(t *testing.T) {
	const capacity, work, overload = 100, 100 * time.Millisecond, 3 * time.Minute
	for concurrency, least := range map[int]float64{0: 0.4, 10: 0.85, Auto: 0.85} {
		for _, factor := range testkit.Size([]float64{2}, []float64{2, 5}) {
			for _, ignoresTimeout := range []bool{true, false} {
				synctest.Test(t, func(t *testing.T) {
					p := newPool(10)
					defer p.work.Wait()
					l := newTraffic(1, concurrency, func(ctx context.Context, _ float64) bool {
						if ignoresTimeout {
							ctx = context.WithoutCancel(ctx)
						}
						return p.use(ctx, work)
					})
					l.offer(0.7*capacity, 5*time.Second)
					during := l.offer(factor*capacity, overload)
					l.offer(0.7*capacity, 30*time.Second)
					after := l.offer(0.7*capacity, 10*time.Second)
					l.calls.Wait()
					goodput := float64(during.succeeded.Load()) / overload.Seconds() / capacity
					t.Logf("concurrency %d at %v times the capacity, ignores its timeout %v: %.2f", concurrency, factor, ignoresTimeout, goodput)
					if limit := l.queues[0].Stats().Limit; goodput < least || after.failed() > 0 || concurrency == 0 && limit > 0 {
						t.Errorf("%v; afterwards %v, with a limit of %d", during, after, limit)
					}
				})
			}
		}
	}
}
