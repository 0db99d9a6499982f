//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

const (
	fillBatch      = 4000 // entities; they fit into one log entry
	fillCallers    = 4
	catchUpCallers = 64
	catchUpTimeout = 10 * time.Minute
)

// capacityBench runs the phases of "bench capacity" on one cluster.
type capacityBench struct {
	*storeCluster
	out     io.Writer
	updates []atomic.Int32 // the acknowledged calls of each stored entity
}

func capacityCommand() *cobra.Command {
	var stored int
	cmd := benchkit.Comparison{
		Name:        "capacity",
		Summary:     "Memory, idle CPU, restart and catch-up of a full built-in store",
		Window:      20 * time.Second,
		QuickWindow: 2 * time.Second,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.check(benchkit.CheckRange("--stored", stored, 1, 1e9))
			c.runCapacity(ctx, o, stored, out)
		}),
	}.Command()
	cmd.Flags().IntVar(&stored, "stored", 10_000_000, "number of entities to store")
	benchkit.SetQuickDefault(cmd, "stored", 100_000)
	return cmd
}

// runCapacity fills the built-in store, and measures what its size costs.
func (c *storeCluster) runCapacity(ctx context.Context, o benchkit.Options, stored int, out io.Writer) {
	b := &capacityBench{storeCluster: c, out: out, updates: make([]atomic.Int32, stored)}
	c.makeDir()
	c.start(ctx)
	b.fill(ctx)
	c.startWorker("node-4")
	c.startWorker("node-5")
	c.sleep(ctx, o.Window/4) // the joins settle
	fmt.Fprintf(out, "of %d nodes, %s\n", len(c.workers), c.idle(ctx, "idle", o.Window, 2))

	stop := c.profile(ctx, "calls")
	began := time.Now()
	b.printCalls("calls to random keys", durableCallers, c.closedLoop(ctx, durableCallers, o.Window, b.call), began)
	stop()
	b.printHeap(ctx)
	b.restart(ctx)
	b.replace(ctx)
	b.verify(ctx)
}

func (b *capacityBench) fill(ctx context.Context) {
	defer b.profile(ctx, "fill")()
	leader := rpc.Peer(b.awaitVoters(ctx).Leader)
	began := time.Now()
	total := len(b.updates)
	g, filling := errgroup.WithContext(ctx)
	g.SetLimit(fillCallers)
	for first, printed := 0, began; first < total && filling.Err() == nil; first += fillBatch {
		g.Go(func() error {
			_, err := fillStore.Call(filling, b.n, &fillRequest{first, min(fillBatch, total-first)}, leader)
			return err
		})
		if time.Since(printed) > 10*time.Second {
			printed = time.Now()
			fmt.Fprintf(b.stderr, "%d of %d entities after %.0f s\n", first, total, time.Since(began).Seconds())
		}
	}
	b.check(g.Wait())
	size := b.follower(ctx).Bytes
	fmt.Fprintf(b.out, "stored %d entities of %d bytes in %.1f s; a copy has %.0f MB\n",
		total, stateBytes, time.Since(began).Seconds(), float64(size)/1e6)
	b.printHeap(ctx)
}

// follower waits until all voters have caught up, and returns one that does not lead.
func (b *capacityBench) follower(ctx context.Context) admin.StoreNode {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	nodes := b.awaitVoters(ctx).Nodes
	return nodes[slices.IndexFunc(nodes, func(n admin.StoreNode) bool { return n.Role == "voter" })]
}

func (b *capacityBench) call(ctx context.Context) error {
	i := benchkit.RandomIndex(len(b.updates))
	_, err := update.Call(ctx, b.n, storedKey(i), nil)
	b.updates[i].Add(1)
	return err
}

func (b *capacityBench) printCalls(title string, callers int, h *benchkit.Histogram, began time.Time) {
	fmt.Fprintf(b.out, "%s, %s: %.0f/s, none failed; p50 %.1f ms, p99 %.1f ms, max %.1f ms\n", title, benchkit.CallersText(callers),
		float64(h.Total)/time.Since(began).Seconds(), millis(h.Quantile(0.5)), millis(h.Quantile(0.99)), millis(h.Quantile(1)))
}

func (b *capacityBench) printHeap(ctx context.Context) {
	var peak uint64
	for _, u := range b.usage(ctx, false, new(benchkit.Histogram)) {
		peak = max(peak, u.PeakHeap)
	}
	fmt.Fprintf(b.out, "  peak heap of a node: %d MiB (target: under 1024)\n", peak>>20)
}

// restart kills a voter that has not checkpointed the latest calls, and starts it again.
func (b *capacityBench) restart(ctx context.Context) {
	name := b.follower(ctx).Node
	b.killWorker(name)
	began := time.Now()
	b.startWorker(name)
	b.follower(ctx)
	fmt.Fprintf(b.out, "a killed voter has restarted and caught up in %.1f s (target: at most 20)\n", time.Since(began).Seconds())
	b.printHeap(ctx)
}

// replace deletes a voter's directory, and makes calls until a new voter has caught up.
func (b *capacityBench) replace(ctx context.Context) {
	name := b.follower(ctx).Node
	b.killWorker(name)
	b.check(os.RemoveAll(filepath.Join(b.dir, name)))
	b.startWorker(name)
	stop := b.profile(ctx, "catch-up")
	began := time.Now()
	all := new(benchkit.Histogram)
	for printed := began; all.Total == 0 || !hasVoters(b.storeStatus(ctx)); {
		all.Merge(b.closedLoop(ctx, catchUpCallers, 500*time.Millisecond, b.call))
		if time.Since(began) > catchUpTimeout {
			b.Fatalf("no new voter after %v: %+v", catchUpTimeout, b.storeStatus(ctx))
		}
		if time.Since(printed) > 10*time.Second {
			printed = time.Now()
			fmt.Fprintf(b.stderr, "catching up for %.0f s, %d calls\n", time.Since(began).Seconds(), all.Total)
		}
	}
	fmt.Fprintf(b.out, "a new voter has caught up from a snapshot in %.1f s\n", time.Since(began).Seconds())
	b.printCalls("  meanwhile", catchUpCallers, all, began)
	stop()
	b.printHeap(ctx)
}

// verify checks that some of the called entities hold their initial update and each call once.
func (b *capacityBench) verify(ctx context.Context) {
	var want int64
	b.keys = nil
	for i := 0; i < len(b.updates) && len(b.keys) < entityKeys; i++ {
		if n := b.updates[i].Load(); n > 0 {
			b.keys = append(b.keys, storedKey(i))
			want = want + 1 + int64(n)
		}
	}
	if applied := b.total(ctx, func(a *account) int { return a.Updates }); applied != want {
		b.Fatalf("%d updates of %d entities were acknowledged, but %d applied", want, len(b.keys), applied)
	}
	fmt.Fprintf(b.out, "each update of %d sampled entities was applied once\n", len(b.keys))
}
