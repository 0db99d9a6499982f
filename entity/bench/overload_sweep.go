//go:build unix

package main

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// goodputTarget is the share of the capacity that must succeed at twice the capacity or more.
const goodputTarget = 0.85

// sweepPoint is the steady state at one offered load. Rates are calls per second.
type sweepPoint struct {
	Language  string  `json:"language"`
	Shape     string  `json:"shape"`
	HandlerMS int     `json:"handler_ms"`
	Capacity  float64 `json:"capacity_per_s"`
	Load      float64 `json:"load"` // as a multiple of Capacity

	Goodput  float64 `json:"goodput_per_s"`
	Rejected float64 `json:"rejected_per_s"`
	TimedOut float64 `json:"timed_out_per_s"`
	Refused  float64 `json:"refused_by_gateway_per_s"`
	Failed   float64 `json:"failed_per_s"`

	P50          float64 `json:"p50_ms"` // of the successes
	P99          float64 `json:"p99_ms"`
	RejectionP50 float64 `json:"rejection_p50_ms"`
	RejectionP99 float64 `json:"rejection_p99_ms"`
}

// warmUp returns the time in which a cluster reaches its steady state. A queue that keeps growing shows
// its effect only after the deadline.
func warmUp(load float64, quick bool) time.Duration {
	if load < 1 || quick {
		return time.Second
	}
	return callDeadline + time.Second
}

// sweep raises the load step by step, without pauses. Each point counts the calls that finish in its
// window, because those that start in it would also see the next load.
func (b *overloadBench) sweep(ctx context.Context, c *overloadCluster, w work) (report overloadReport) {
	capacity := c.capacity(ctx, w, b.Window)
	var phases []phase
	for _, load := range b.loads {
		phases = append(phases, phase{load * capacity, warmUp(load, b.Quick) + b.Window})
	}
	results := c.load("busy.Work", jsonOf(w)).run(ctx, phases)
	c.check(context.Cause(ctx))

	var end time.Duration
	for i, load := range b.loads {
		end += phases[i].duration
		t := tallyOf(results, end-b.Window, end)
		rate := func(o outcome) float64 { return float64(t.counts[o]) / b.Window.Seconds() }
		report.Sweep = append(report.Sweep, sweepPoint{
			Language:     c.language,
			Shape:        w.Shape,
			HandlerMS:    w.MS,
			Capacity:     capacity,
			Load:         load,
			Goodput:      rate(succeeded),
			Rejected:     rate(rejected),
			TimedOut:     rate(timedOut),
			Refused:      rate(refused),
			Failed:       rate(failed),
			P50:          millis(t.latencies[succeeded].Quantile(0.5)),
			P99:          millis(t.latencies[succeeded].Quantile(0.99)),
			RejectionP50: millis(t.latencies[rejected].Quantile(0.5)),
			RejectionP99: millis(t.latencies[rejected].Quantile(0.99)),
		})
	}
	c.logProblems(tallyOf(results, 0, end))
	report.Findings = c.healthFindings(ctx)
	return report
}

func writeSweep(b *bytes.Buffer, points []sweepPoint) {
	lines := [][]string{{
		"load", "goodput/s", "of capacity", "p50 ms", "p99 ms", "rejected/s", "in p50 ms", "in p99 ms",
		"timed out/s", "refused/s", "failed/s", "target", "",
	}}
	for _, p := range points {
		share := p.Goodput / p.Capacity
		var target, verdict string
		if p.Load >= 2 {
			target = "≥ " + percent(goodputTarget)
			verdict = verdictOf(share >= goodputTarget)
		}
		lines = append(lines, []string{
			strconv.FormatFloat(p.Load, 'g', -1, 64) + "×",
			benchkit.Short(p.Goodput), percent(share), benchkit.Short(p.P50), benchkit.Short(p.P99),
			benchkit.Short(p.Rejected), benchkit.Short(p.RejectionP50), benchkit.Short(p.RejectionP99),
			benchkit.Short(p.TimedOut), benchkit.Short(p.Refused), benchkit.Short(p.Failed),
			target, verdict,
		})
	}
	fmt.Fprintf(b, "capacity %s calls/s\n", benchkit.Short(points[0].Capacity))
	benchkit.Align(b, lines)
}

func percent(share float64) string { return fmt.Sprintf("%.0f %%", 100*share) }
