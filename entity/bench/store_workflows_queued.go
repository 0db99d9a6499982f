//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// maxBurst keeps the case "queued" under two minutes on a slow machine. Its report has the number that was reached.
const maxBurst = 70 * time.Second

// measureQueued compares one tenant's latency before, during and after another's burst of runs.
func (r *restateComparison) measureQueued(ctx context.Context, o benchkit.Options, runs int, out io.Writer) {
	s, stop := r.startWorkflows(ctx)
	defer stop()
	measure := func() updateRun {
		return r.measureLoop(ctx, 1, o.Window, func() error { return s.run("limited", `{"tenant":"quiet"}`, new(any)) })
	}
	measure() // Node.js compiles its hot code
	alone := measure()
	report := func(when string, got updateRun) {
		fmt.Fprintf(out, "%s: p50 %v (%.2fx), p99 %v\n", when, got.p50, float64(got.p50)/float64(alone.p50), got.p99)
	}
	report("the quiet tenant alone", alone)

	var burst errgroup.Group
	var started, last int
	var took time.Duration
	burst.Go(func() error {
		g, starting := errgroup.WithContext(ctx)
		g.SetLimit(counterConnections)
		for began := time.Now(); started < runs && took < maxBurst && starting.Err() == nil; started++ {
			id := s.newRun()
			last = id
			g.Go(func() error { return s.postJSON(workflowPath("limited.Start"), id, `{"tenant":"busy"}`, new(any)) })
			took = time.Since(began)
		}
		return g.Wait()
	})
	burst.Go(func() error { return r.profileNodes(ctx, "queued", s.urls, o.Window) })
	report("while the busy tenant starts its runs", measure())
	r.check(burst.Wait())
	report(fmt.Sprintf("beside %d of %d runs, queued in %.0f s (target: 2x)", started, runs, took.Seconds()), measure())

	var got struct{ Status string }
	r.check(s.postJSON(workflowPath("limited.Status"), last, "{}", &got))
	if got.Status != "queued" {
		r.Fatalf("the busy tenant's last run is %s, not queued", got.Status)
	}
}
