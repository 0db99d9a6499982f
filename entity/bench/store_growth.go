//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// growthBench runs the cases of "bench growth" on one cluster.
type growthBench struct {
	*storeCluster
	o    benchkit.Options
	size int // rows of the long list, and indexed entities
	out  io.Writer
}

type growthCase struct {
	name string
	run  func(*growthBench, context.Context)
}

// growthCases lists last the cases that leave work in the background.
func growthCases() []growthCase {
	return []growthCase{
		{"messages", (*growthBench).messages},
		{"neighbor", (*growthBench).neighbor},
		{"find", (*growthBench).find},
		{"rows", (*growthBench).rows},
	}
}

const minGrowthSize = 100

// growthFlags holds the flags of "bench growth".
type growthFlags struct {
	cases  *benchkit.Selection
	stores *benchkit.Selection
	size   int
}

func growthCommand() *cobra.Command {
	flags := growthFlags{
		cases:  benchkit.SelectAll(benchkit.NamesOf(growthCases(), func(g growthCase) string { return g.name })...),
		stores: benchkit.SelectAll("builtin", "postgres"),
	}
	cmd := benchkit.Comparison{
		Name:        "growth",
		Summary:     "Long lists, a large index, a neighbor of 10 MB, and many messages to one key",
		Rounds:      3,
		Window:      3 * time.Second,
		QuickWindow: time.Second,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.runGrowth(ctx, o, flags, out)
		}),
	}.Command()
	flags.cases.AddFlag(cmd, "cases", "the measurements to make")
	flags.stores.AddFlag(cmd, "stores", "the stores to measure")
	cmd.Flags().IntVar(&flags.size, "size", 1_000_000, "rows of the long list, and indexed entities")
	benchkit.SetQuickDefault(cmd, "size", 2000)
	return cmd
}

// runGrowth measures what large entities, many entities and long queues cost.
func (c *storeCluster) runGrowth(ctx context.Context, o benchkit.Options, flags growthFlags, out io.Writer) {
	if flags.size < minGrowthSize {
		c.Fatalf("--size: at least %d", minGrowthSize)
	}
	c.check(os.Setenv(growthEnv, "1"))
	for _, store := range flags.stores.Names {
		b := &growthBench{
			storeCluster: newStoreCluster(c.keys[:1000], c.profiles, c.stderr),
			o:            o,
			size:         flags.size,
			out:          out,
		}
		b.measureCases(ctx, store, flags.cases)
	}
}

func (b *growthBench) measureCases(ctx context.Context, store string, cases *benchkit.Selection) {
	defer b.close()
	b.makeDir()
	if store == "postgres" {
		b.db = pgtest.Start(b.storeCluster)
	}
	b.start(ctx)
	for _, g := range growthCases() {
		if !cases.Has(g.name) {
			continue
		}
		fmt.Fprintf(b.out, "%s, %s:\n", store, g.name)
		stopProfile := b.profile(ctx, store+"-"+g.name)
		g.run(b, ctx)
		stopProfile()
	}
}

func timed(f func()) time.Duration {
	began := time.Now()
	f()
	return time.Since(began)
}

func (b *growthBench) edit(ctx context.Context, key string, e roomEdit) {
	_, err := editRoom.Call(ctx, b.n, key, &e)
	b.check(err)
}

// messages measures from the first send until the last message is applied.
func (b *growthBench) messages(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	count := min(3000, b.size)
	for round := range b.o.Rounds {
		key := fmt.Sprint("inbox-", round)
		began := time.Now()
		var g errgroup.Group
		g.SetLimit(entityCallers)
		for range count {
			g.Go(func() error {
				_, err := update.Send(ctx, b.n, key, nil)
				return err
			})
		}
		b.check(g.Wait())
		sent := time.Since(began)
		for applied := 0; applied != count; {
			b.sleep(ctx, 20*time.Millisecond)
			a, err := showAccount.Call(ctx, b.n, key, nil)
			b.check(err)
			if applied = a.Updates; applied > count {
				b.Fatalf("%d messages were sent, but %d applied", count, applied)
			}
		}
		fmt.Fprintf(b.out, "  %d messages to one key: sent after %.2f s, applied after %.2f s (target: 3)\n",
			count, sent.Seconds(), time.Since(began).Seconds())
	}
}

// openLoop starts calls at a fixed rate for d, and returns their latencies. A closed loop would make
// few calls during a stall, and so hide it.
func openLoop(interval, d time.Duration, call func() error) (*benchkit.Histogram, error) {
	var (
		g  errgroup.Group
		mu sync.Mutex
		h  benchkit.Histogram
	)
	began := time.Now()
	for due := began; due.Sub(began) < d; due = due.Add(interval) {
		time.Sleep(time.Until(due))
		g.Go(func() error {
			err := call()
			mu.Lock()
			defer mu.Unlock()
			h.Add(time.Since(due))
			return err
		})
	}
	return &h, g.Wait()
}

// neighbor updates small entities with and without a writer of 10 MB, at a fixed rate and at full load.
func (b *growthBench) neighbor(ctx context.Context) {
	var failed atomic.Int64 // a stall should show as latency, and not end the run
	count := func(_ any, err error) error {
		if err != nil {
			failed.Add(1)
		}
		return ctx.Err()
	}
	large := roomEdit{Padding: 10_000_000}
	write := func() error { return count(editRoom.Call(ctx, b.n, "large", &large)) }
	call := func(ctx context.Context) error {
		return count(update.Call(ctx, b.n, b.keys[benchkit.RandomIndex(len(b.keys))], nil))
	}
	b.edit(ctx, "large", large)
	measure := func(title string, load func() *benchkit.Histogram) {
		var alone, beside, writes benchkit.Histogram
		for range b.o.Rounds {
			b.sleep(ctx, b.o.Window/4) // the store finishes the previous writes
			alone.Merge(load())
			var g errgroup.Group
			g.Go(func() error {
				h, err := openLoop(time.Second/2, b.o.Window, write)
				writes.Merge(h)
				return err
			})
			beside.Merge(load())
			b.check(g.Wait())
		}
		slowdown := float64(beside.Quantile(0.99)) / float64(alone.Quantile(0.99))
		fmt.Fprintf(b.out, "  %s: %d failed; the p99 beside the writer is %.2fx (target: at most 3)\n", title, failed.Swap(0), slowdown)
		fmt.Fprintf(b.out, "    alone   %s\n", latencyText(&alone))
		fmt.Fprintf(b.out, "    beside  %s\n", latencyText(&beside))
		fmt.Fprintf(b.out, "    writer  %s\n", latencyText(&writes))
	}
	measure("500 calls/s", func() *benchkit.Histogram {
		h, err := openLoop(time.Second/500, b.o.Window, func() error { return call(ctx) })
		b.check(err)
		return h
	})
	measure(benchkit.CallersText(entityCallers), func() *benchkit.Histogram { return b.closedLoop(ctx, entityCallers, b.o.Window, call) })
}

func latencyText(h *benchkit.Histogram) string {
	return fmt.Sprintf("%d calls: p50 %.2f ms, p99 %.2f ms, max %.2f ms",
		h.Total, millis(h.Quantile(0.5)), millis(h.Quantile(0.99)), millis(h.Quantile(1)))
}

// find looks up random topics, whose rooms are spread over all keys.
func (b *growthBench) find(ctx context.Context) {
	topics := b.size / pageSize
	began := time.Now()
	b.edit(ctx, storedKey(0), roomEdit{Topic: topicOf(0)})
	const batch = 1000 // each is one transaction of PostgreSQL
	g, filling := errgroup.WithContext(ctx)
	g.SetLimit(fillCallers)
	for first := 1; first < topics*pageSize; first += batch {
		g.Go(func() error {
			_, err := copyRoom.Call(filling, b.n, &copyRequest{first, min(batch, topics*pageSize-first), topics})
			return err
		})
	}
	b.check(g.Wait())
	fmt.Fprintf(b.out, "  stored %d entities in %.0f s\n", topics*pageSize, time.Since(began).Seconds())
	h := b.closedLoop(ctx, 1, b.o.Window, func(ctx context.Context) error {
		page, err := byTopic.Find(ctx, b.n, entity.Filter[string]{Equals: new(topicOf(benchkit.RandomIndex(topics))), Limit: 2 * pageSize})
		if err == nil && (len(page.Entities) != pageSize || page.Incomplete) {
			err = fmt.Errorf("find returned %+v; want %d entities", page, pageSize)
		}
		return err
	})
	fmt.Fprintf(b.out, "  find with %d matches, %s (target: under 20)\n", pageSize, latencyText(h))
}

// keysOfSpare adds a node that has no copy of the store, and so is quick to drain. It returns keys in one of its partitions.
func (b *growthBench) keysOfSpare(ctx context.Context, n int) (keys []string) {
	const spare = "node-4"
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	b.startWorker(spare)
	for !b.n.TableOf(rooms.Name()).Has(spare) {
		b.sleep(ctx, 10*time.Millisecond)
	}
	table := b.n.TableOf(rooms.Name())
	for i, partition := 0, table.Owned(spare)[0]; len(keys) < n; i++ {
		if key := fmt.Sprint("list-", i); table.Partition(key) == partition {
			keys = append(keys, key)
		}
	}
	return keys
}

// rows compares a long list with one that starts with 100 rows. Both are in one partition, so they have the same owner.
func (b *growthBench) rows(ctx context.Context) {
	keys := b.keysOfSpare(ctx, 3)
	short, long, probe := keys[0], keys[1], keys[2]
	began := time.Now()
	for left := b.size; left > 0; left -= 10_000 {
		b.edit(ctx, long, roomEdit{Push: min(left, 10_000)})
	}
	fmt.Fprintf(b.out, "  pushed %d rows in %.0f s\n", b.size, time.Since(began).Seconds())
	compare := func(title string, samples int, prepare func(), call func(key string)) {
		var h [2]benchkit.Histogram
		for range b.o.Rounds {
			b.edit(ctx, short, roomEdit{Delete: true})
			b.edit(ctx, short, roomEdit{Push: 100})
			for i := range samples {
				prepare()
				for _, j := range []int{i % 2, 1 - i%2} {
					h[j].Add(timed(func() { call(keys[j]) }))
				}
			}
		}
		fmt.Fprintf(b.out, "  %s: the p50 of the long list is %.2fx (target: at most 1.5)\n    short  %s\n    long   %s\n",
			title, float64(h[1].Quantile(0.5))/float64(h[0].Quantile(0.5)), latencyText(&h[0]), latencyText(&h[1]))
	}
	compare("append", 50, func() {}, func(key string) { b.edit(ctx, key, roomEdit{Push: 1}) })
	compare("last(50)", 50, func() {}, func(key string) {
		_, err := readRoom.Call(ctx, b.n, key, nil)
		b.check(err)
	})
	// The append outdates what the other node has cached.
	compare("append and last(50) after a move", 8, b.mover(ctx, probe), func(key string) { b.edit(ctx, key, roomEdit{Push: 1, Read: true}) })
	fmt.Fprintf(b.out, "  delete: %.1f ms (target: at most 100)\n", millis(timed(func() { b.edit(ctx, long, roomEdit{Delete: true}) })))
}

// mover returns a function that moves the partition of key, and waits until the new owner has served that key.
func (b *growthBench) mover(ctx context.Context, key string) func() {
	owner := func() string {
		_, name := b.n.TableOf(rooms.Name()).Lookup(key)
		return name
	}
	home := owner()
	return func() {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		previous := owner()
		toggle := admin.Uncordon
		if previous == home {
			toggle = admin.Drain
		}
		_, err := toggle.Call(ctx, b.n, nil, rpc.Peer(home))
		b.check(err)
		for served := previous; served == previous || served != owner(); b.sleep(ctx, 10*time.Millisecond) {
			_, err := editRoom.Call(ctx, b.n, key, &roomEdit{Push: 1}, rpc.AnsweredBy(&served))
			b.check(err)
		}
	}
}
