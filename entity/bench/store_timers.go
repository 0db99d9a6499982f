//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/rpc"
)

const (
	timerRate   = 1000 // calls per second of the steady load; each sets one timer
	timerDelay  = time.Second
	sizeSamples = 20
	// stallTimeout is how long the benchmark waits while no timer fires.
	stallTimeout = time.Minute
)

// timerBench runs the phases of "bench timers" on one cluster.
type timerBench struct {
	*storeCluster
	out   io.Writer
	names int // timer names in use
	set   int // timers
}

func timersCommand() *cobra.Command {
	var pending int
	cmd := benchkit.Comparison{
		Name:        "timers",
		Summary:     "Lateness of durable timers, and table sizes, on PostgreSQL",
		Window:      2 * time.Minute,
		QuickWindow: 3 * time.Second,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.check(benchkit.CheckRange("--pending", pending, entityKeys, 1000*entityKeys))
			c.runTimers(ctx, o, pending, out)
		}),
	}.Command()
	cmd.Flags().IntVar(&pending, "pending", 1_000_000, "number of pending timers")
	benchkit.SetQuickDefault(cmd, "pending", 20_000)
	return cmd
}

// runTimers measures the cost and the lateness of durable timers, and checks that each fires once.
func (c *storeCluster) runTimers(ctx context.Context, o benchkit.Options, pending int, out io.Writer) {
	c.startOnPostgres(ctx, out)
	b := &timerBench{storeCluster: c, out: out}
	window := min(o.Window, 20*time.Second)
	fmt.Fprintf(out, "\n%d calls/s, each sets a timer of %v; sizes in MB:\n%8s", timerRate, timerDelay, "time")
	for _, table := range storeTables {
		fmt.Fprintf(out, " %9s %8s", table, "indexes")
	}
	fmt.Fprintln(out)
	b.steady(ctx, "steady", o.Window, b.printSizes)
	fmt.Fprintln(out, c.idle(ctx, "idle", window, 1))

	began := time.Now()
	perKey := pending / len(c.keys)
	c.eachKey(ctx, func(ctx context.Context, key string) error {
		_, err := arm.Call(ctx, c.n, key, &armRequest{First: b.names, Count: perKey, Delay: 24 * time.Hour}, rpc.Timeout(time.Minute))
		return err
	})
	pending = perKey * len(c.keys) // rounded down
	b.names += perKey
	b.set += pending
	fmt.Fprintf(out, "\n%d timers are pending, set in %.1f s:\n", pending, time.Since(began).Seconds())
	fmt.Fprintln(out, c.idle(ctx, "idle-pending", window, 1))
	b.steady(ctx, "steady-pending", window, func(time.Duration) {})
	b.burst(ctx, pending)
	if fired := c.total(ctx, func(a *account) int { return a.Fired }); fired != int64(b.set) {
		c.Fatalf("%d timers were set, but %d applied", b.set, fired)
	}
	fmt.Fprintf(out, "each of %d timers was applied once\n", b.set)
}

var storeTables = [...]string{"entities", "results", "result_log", "messages", "locks"}

func (b *timerBench) printSizes(elapsed time.Duration) {
	query := "SELECT ''"
	for _, table := range storeTables {
		query += fmt.Sprintf(` || format(' %%9s %%8s',
			round(pg_table_size('meshnode.%s') / 1e6, 1),
			round(pg_indexes_size('meshnode.%[1]s') / 1e6, 1))`, table)
	}
	fmt.Fprintf(b.out, "%8v%s\n", elapsed.Round(time.Second), b.db.Query(query))
}

// steady sets timers at timerRate for d, in an open loop, and calls sample at regular intervals.
func (b *timerBench) steady(ctx context.Context, phase string, d time.Duration, sample func(elapsed time.Duration)) {
	defer b.profile(ctx, phase)()
	count := int(d.Seconds() * timerRate)
	first := b.names
	began := time.Now()
	b.names += count
	b.set += count
	calls, loading := errgroup.WithContext(ctx)
	calls.Go(func() error {
		for i := 0; i < count && loading.Err() == nil; i++ {
			time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / timerRate)))
			calls.Go(func() error {
				_, err := arm.Call(ctx, b.n, b.keys[benchkit.RandomIndex(len(b.keys))], &armRequest{First: first + i, Count: 1, Delay: timerDelay})
				return err
			})
		}
		return nil
	})
	step := max(d/sizeSamples, time.Second)
	for at := step; at <= d; at += step {
		b.sleep(loading, time.Until(began.Add(at)))
		sample(at)
	}
	b.check(calls.Wait())
	h := b.awaitTimers(ctx, count, func([]*usage) {})
	fmt.Fprintf(b.out, "lateness of %d timers: p50 %.1f ms, p99 %.1f ms (target: at most 100), max %.1f ms\n",
		count, millis(h.Quantile(0.5)), millis(h.Quantile(0.99)), millis(h.Quantile(1)))
}

func millis(d time.Duration) float64 { return d.Seconds() * 1000 }

// awaitTimers waits until count timers have fired and none is due, and returns their lateness. It
// calls sample ten times a second.
func (b *timerBench) awaitTimers(ctx context.Context, count int, sample func([]*usage)) *benchkit.Histogram {
	const noneDue = "SELECT NOT EXISTS (SELECT FROM meshnode.messages WHERE ready < extract(epoch FROM now() + '1 hour')::bigint * 1000000)"
	h := new(benchkit.Histogram)
	for progress := time.Now(); h.Total < uint64(count) || b.db.Query(noneDue) != "t"; {
		b.sleep(ctx, 100*time.Millisecond)
		before := h.Total
		sample(b.usage(ctx, false, h))
		if h.Total > before {
			progress = time.Now()
		} else if time.Since(progress) > stallTimeout {
			b.Fatalf("%d of %d timers have fired, and none for %v", h.Total, count, stallTimeout)
		}
	}
	return h
}

// idle describes the highest CPU use and live heap among the workers while nobody calls them. target
// is in percent of a core.
func (c *storeCluster) idle(ctx context.Context, phase string, d time.Duration, target int) string {
	c.usage(ctx, true, new(benchkit.Histogram)) // the second collection frees pooled buffers
	before := c.usage(ctx, true, new(benchkit.Histogram))
	defer c.profile(ctx, phase)()
	began := time.Now()
	c.sleep(ctx, d)
	var cpu time.Duration
	var heap uint64
	for i, u := range c.usage(ctx, false, new(benchkit.Histogram)) {
		cpu = max(cpu, u.CPU-before[i].CPU)
		heap = max(heap, before[i].Heap)
	}
	percent := 100 * cpu.Seconds() / time.Since(began).Seconds()
	return fmt.Sprintf("an idle node: %.2f %% of a core (target: under %d), %.1f MB of live heap", percent, target, float64(heap)/1e6)
}

// burst makes all pending timers due in one transaction, and makes other calls while they fire.
func (b *timerBench) burst(ctx context.Context, pending int) {
	conn := b.db.Connect() // Query would time out
	defer conn.Close(ctx)
	_, err := conn.Exec(ctx, "UPDATE meshnode.messages SET (due, next_attempt) = (SELECT t, t FROM (SELECT extract(epoch FROM now())::bigint * 1000000) n(t))")
	b.check(err)
	defer b.profile(ctx, "burst")()
	probing, stop := context.WithCancel(ctx)
	defer stop()
	var probes errgroup.Group
	var plain, durable probe
	probes.Go(func() error {
		return plain.run(probing, func(key string) error {
			_, err := plainCall.Call(ctx, b.n, nil, rpc.Key(key))
			return err
		})
	})
	probes.Go(func() error {
		return durable.run(probing, func(key string) error {
			_, err := update.Call(ctx, b.n, key, nil)
			return err
		})
	})
	var memory uint64
	began := time.Now()
	b.awaitTimers(ctx, pending, func(all []*usage) {
		for _, u := range all {
			memory = max(memory, u.Memory)
		}
	})
	took := time.Since(began).Seconds()
	stop()
	b.check(probes.Wait())
	fmt.Fprintf(b.out, "\nall due at once: fired in %.1f s, %.0f a second; a node's memory peaked at %.0f MB\n",
		took, float64(pending)/took, float64(memory)/1e6)
	fmt.Fprintf(b.out, "  plain calls meanwhile: %v\n  calls to durable entities: %v\n", &plain, &durable)
}

// probe holds the latencies of occasional calls.
type probe struct{ benchkit.Histogram }

// run calls random keys until ctx is done or a call fails.
func (p *probe) run(ctx context.Context, call func(key string) error) error {
	for tick := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-tick {
		began := time.Now()
		if err := call(fmt.Sprint("key-", benchkit.RandomIndex(entityKeys))); err != nil {
			return err
		}
		p.Add(time.Since(began))
	}
	return nil
}

// String implements fmt.Stringer.
func (p *probe) String() string {
	return fmt.Sprintf("%d, none failed; p50 %.1f ms, p99 %.1f ms", p.Total, millis(p.Quantile(0.5)), millis(p.Quantile(0.99)))
}
