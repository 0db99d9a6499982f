//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

const durableCallers = 256

// updateRun is the result of one load.
type updateRun struct {
	rate     float64 // per second
	p50, p99 time.Duration
	cpu      time.Duration // of the workers, per update; 0 for PostgreSQL and etcd
	updates  int64         // of entities, including the warm-up
}

// summarize returns the rate and the quantiles of the calls in h, which have run since began.
func summarize(h *benchkit.Histogram, began time.Time) updateRun {
	return updateRun{
		rate:    float64(h.Total) / time.Since(began).Seconds(),
		p50:     h.Quantile(0.5),
		p99:     h.Quantile(0.99),
		updates: int64(h.Total),
	}
}

// updateLoad is one row of a comparison.
type updateLoad struct {
	name string
	run  func() updateRun
}

// entityLoad returns the calls of the phase "many", "hot" or "single".
func (c *storeCluster) entityLoad(ctx context.Context, window time.Duration, phase string) updateLoad {
	name := "entities"
	callers := durableCallers
	keys := c.keys
	switch phase {
	case "hot":
		name = "one entity"
		keys = keys[:1]
	case "single":
		callers = 1
	}
	return updateLoad{
		name: name + ", " + benchkit.CallersText(callers),
		run:  func() updateRun { return c.updates(ctx, phase, callers, keys, window) },
	}
}

// updateRounds holds, for each round, the result of each load.
type updateRounds [][]updateRun

// metric computes a value from the results of one round, which are in the order of the loads.
type metric func(round []updateRun) float64

func rateOf(load int) metric { return func(r []updateRun) float64 { return r[load].rate } }
func p50Of(load int) metric {
	return func(r []updateRun) float64 { return benchkit.Micros(r[load].p50) }
}

func p99Of(load int) metric {
	return func(r []updateRun) float64 { return benchkit.Micros(r[load].p99) }
}

func cpuOf(load int) metric {
	return func(r []updateRun) float64 { return benchkit.Micros(r[load].cpu) }
}

// over returns the ratio of two metrics within a round.
func (m metric) over(base metric) metric {
	return func(r []updateRun) float64 { return m(r) / base(r) }
}

func (rounds updateRounds) median(of metric) float64 { return benchkit.MedianOf(rounds, of) }

// spread formats the median and the range.
func (rounds updateRounds) spread(of metric) string {
	var values []float64
	for _, round := range rounds {
		values = append(values, of(round))
	}
	return fmt.Sprintf("%s (%s to %s)", benchkit.Short(benchkit.Median(values)), benchkit.Short(slices.Min(values)), benchkit.Short(slices.Max(values)))
}

// compare runs the loads in turn, checks that each update of an entity was applied once, and prints
// the medians over the rounds.
func (c *storeCluster) compare(ctx context.Context, o benchkit.Options, out io.Writer, loads []updateLoad) updateRounds {
	rounds := make(updateRounds, o.Rounds)
	acknowledged := int64(len(c.keys)) // one update has created each entity
	for i := range rounds {
		for _, l := range loads {
			r := l.run()
			rounds[i] = append(rounds[i], r)
			acknowledged += r.updates
		}
	}
	if applied := c.total(ctx, func(a *account) int { return a.Updates }); applied != acknowledged {
		c.Fatalf("%d updates were acknowledged, but %d applied", acknowledged, applied)
	}
	fmt.Fprintf(out, "medians of %s of %v\n", benchkit.RoundsText(o.Rounds), o.Window)
	fmt.Fprintf(out, "%-30s %10s %9s %9s %22s\n", "", "updates/s", "p50, µs", "p99, µs", "nodes' CPU/update, µs")
	for i, l := range loads {
		fmt.Fprintf(out, "%-30s %10.0f %9.0f %9.0f %22.1f\n", l.name,
			rounds.median(rateOf(i)), rounds.median(p50Of(i)), rounds.median(p99Of(i)), rounds.median(cpuOf(i)))
	}
	return rounds
}

// updates calls random keys in a closed loop, for a fifth of the window and then for the window.
func (c *storeCluster) updates(ctx context.Context, phase string, callers int, keys []string, window time.Duration) updateRun {
	call := func(ctx context.Context) error {
		_, err := update.Call(ctx, c.n, keys[benchkit.RandomIndex(len(keys))], nil)
		return err
	}
	warm := c.closedLoop(ctx, callers, window/5, call)
	defer c.profile(ctx, phase)()
	before := c.usage(ctx, false, new(benchkit.Histogram))
	began := time.Now()
	h := c.closedLoop(ctx, callers, window, call)
	r := summarize(h, began)
	r.updates += int64(warm.Total)
	for i, u := range c.usage(ctx, false, new(benchkit.Histogram)) {
		r.cpu += (u.CPU - before[i].CPU) / time.Duration(max(h.Total, 1))
	}
	return r
}

// closedLoop repeats call from several goroutines for d, and returns its latencies.
func (c *storeCluster) closedLoop(ctx context.Context, callers int, d time.Duration, call func(context.Context) error) *benchkit.Histogram {
	var g errgroup.Group
	latencies := make([]benchkit.Histogram, callers)
	end := time.Now().Add(d)
	for i := range latencies {
		g.Go(func() error {
			for began := time.Now(); began.Before(end); began = time.Now() {
				if err := call(ctx); err != nil {
					return err
				}
				latencies[i].Add(time.Since(began))
			}
			return nil
		})
	}
	c.check(g.Wait())
	all := new(benchkit.Histogram)
	for i := range latencies {
		all.Merge(&latencies[i])
	}
	return all
}
