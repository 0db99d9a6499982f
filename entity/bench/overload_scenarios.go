//go:build unix

package main

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/meshnode/meshnode/entity/queue"
)

// forever is later than the end of any load.
const forever = time.Duration(math.MaxInt64)

// scaled returns a count or a duration of a scenario, or a tenth of it with --quick.
func scaled[T int | time.Duration](b *overloadBench, full T) T {
	if b.Quick {
		return full / 10
	}
	return full
}

// spike offers twice the capacity for ten seconds, between two periods of a moderate load.
func (b *overloadBench) spike(ctx context.Context, c *overloadCluster) overloadReport {
	w := work{Shape: "block", MS: 10}
	capacity := c.capacity(ctx, w, b.Window)
	before := phase{0.7 * capacity, scaled(b, 5*time.Second)}
	spike := phase{2 * capacity, scaled(b, 10*time.Second)}
	after := phase{0.7 * capacity, scaled(b, b.recovery)}
	results := c.load("busy.Work", jsonOf(w)).run(ctx, []phase{before, spike, after})
	c.check(context.Cause(ctx))

	spikeEnd := before.duration + spike.duration
	lastFailure := spikeEnd
	var callsAfter, failuresAfter float64
	for _, r := range results {
		if r.outcome != succeeded {
			lastFailure = max(lastFailure, r.done)
		}
		if r.due >= spikeEnd {
			callsAfter++
			if r.outcome != succeeded {
				failuresAfter++
			}
		}
	}
	during := tallyOf(results, before.duration, spikeEnd)
	c.logProblems(tallyOf(results, 0, forever))
	findings := []finding{
		observed("capacity, calls/s", capacity),
		atMost("failures before the spike", float64(tallyOf(results, 0, before.duration).failures()), 0),
		observed("goodput during the spike, calls/s", float64(during.counts[succeeded])/spike.duration.Seconds()),
		observed(fmt.Sprintf("failed calls of the %v after it, %%", after.duration), 100*failuresAfter/max(callsAfter, 1)),
		atMost("last failure after it, s", (lastFailure - spikeEnd).Seconds(), 5),
	}
	return overloadReport{Findings: append(findings, c.healthFindings(ctx)...)}
}

// batch sends messages whose handlers share a small pool. Its ideal time is 67 s.
func (b *overloadBench) batch(ctx context.Context, c *overloadCluster) overloadReport {
	messages := scaled(b, 2000)
	return b.deliver(ctx, c, messages, work{Shape: "pool", MS: 1000, Slots: 10, Logged: true}, 100*time.Second)
}

// sleepers sends messages whose handlers are slow, but could all run at once.
func (b *overloadBench) sleepers(ctx context.Context, c *overloadCluster) overloadReport {
	return b.deliver(ctx, c, scaled(b, 1000), work{Shape: "sleep", MS: scaled(b, 10_000), Logged: true}, time.Minute)
}

// deliver sends one message to each of a number of keys, and waits until all are done.
func (b *overloadBench) deliver(ctx context.Context, c *overloadCluster, messages int, w work, target time.Duration) overloadReport {
	began := time.Now()
	c.forKeys(messages, func(key int) error {
		// The node does not wait for the reply of a delayed message.
		_, err := c.call(key, callPath("busy.Work", key)+"&durable&delay=1ms", jsonOf(w))
		return err
	})
	status := c.awaitEmptyQueue(ctx, began.Add(b.queueTimeout))
	findings := []finding{atMost("time, s", time.Since(began).Seconds(), target.Seconds())}
	findings = append(findings, c.workFindings(status, messages)...)
	return overloadReport{Findings: append(findings, c.healthFindings(ctx)...)}
}

// workFindings describes the messages or timers of a number of keys. Unless some are left, it checks that
// each took effect once.
func (o *overloadCluster) workFindings(status queue.Status, keys int) []finding {
	findings := []finding{
		atMost("still pending", float64(pendingOf(status)), 0),
		atMost("dead letters", float64(status.Dead), 0),
		atMost("runs", float64(o.logged("run")), float64(keys+keys/10)),
	}
	if pendingOf(status) == 0 && status.Dead == 0 {
		o.checkAppliedOnce(keys)
		findings = append(findings, observed("keys whose work took effect once", float64(keys)))
	}
	return findings
}

// timers fires many timers at once, while another kind gets calls at a steady rate.
func (b *overloadBench) timers(ctx context.Context, c *overloadCluster) overloadReport {
	const otherRate = 50 // calls per second
	timers := scaled(b, 3000)
	began := time.Now()
	c.arm(timers, began.Add(time.Hour)) // shows how long this machine needs to set them
	due := time.Now().Add(2*time.Since(began) + time.Second)
	c.arm(timers, due)
	if late := time.Since(due); late > 0 {
		fmt.Fprintf(c.stderr, "%s: the last timer was set %v after the first had fired\n", c.language, late.Round(time.Millisecond))
	}
	c.sleep(ctx, time.Until(due))

	loading, stop := context.WithCancel(ctx)
	defer stop()
	results := make(chan []callResult, 1)
	go func() { results <- c.load("other.Add", "").run(loading, []phase{{otherRate, b.queueTimeout}}) }()
	status := c.awaitEmptyQueue(ctx, due.Add(b.queueTimeout))
	findings := []finding{observed("time, s", time.Since(due).Seconds())}
	stop()
	other := tallyOf(<-results, 0, forever)
	c.logProblems(other)
	findings = append(findings,
		observed("calls to the other kind", float64(other.total)),
		atMost("of which failed", float64(other.failures()), 0),
		atMost("their p99, ms", millis(other.latencies[succeeded].Quantile(0.99)), 250),
	)
	findings = append(findings, c.workFindings(status, timers)...)
	return overloadReport{Findings: append(findings, c.healthFindings(ctx)...)}
}

// arm sets or replaces the timer of each of the first keys.
func (o *overloadCluster) arm(keys int, due time.Time) {
	request := jsonOf(map[string]any{
		"at":   due.UTC().Format("2006-01-02T15:04:05.000Z"),
		"work": work{Shape: "block", MS: 20, Logged: true},
	})
	o.forKeys(keys, func(key int) error {
		_, err := o.call(key, callPath("busy.Arm", key)+"&timeout=50s", request)
		return err
	})
}

// healthFindings covers the time since the cluster started.
func (o *overloadCluster) healthFindings(ctx context.Context) []finding {
	return []finding{
		atMost("app restarts, by process ids", float64(o.restarts()), 0),
		atMost("app restarts, by the metric", float64(o.countedRestarts(ctx)), 0),
		atMost("failed readiness probes", float64(o.unready.Load()), 0),
	}
}

// logProblems prints an example of each kind of failure, and warns if the load was not sent on time.
func (o *overloadCluster) logProblems(t *tally) {
	const tolerableLag = 100 * time.Millisecond
	if lag := t.lags.Quantile(0.99); lag > tolerableLag {
		fmt.Fprintf(o.stderr, "  %s: the machine is too busy: 1 %% of the calls were sent over %v late\n", o.language, lag.Round(time.Millisecond))
	}
	for outcome, problem := range t.problems {
		if problem != "" {
			fmt.Fprintf(o.stderr, "  %s: %d like %.240s\n", o.language, t.counts[outcome], problem)
		}
	}
}
