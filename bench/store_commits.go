//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
)

// untilPruning is how long a load runs before a store deletes the results of its first calls.
const untilPruning = 26 * time.Second

func (c *storeCluster) pickStores(o options) []string {
	stores, err := pick([]string{"builtin", "postgres"}, o.stores, func(name string) string { return name })
	c.check(err)
	return stores
}

// runCommits compares the rate of updates with that of the baseline, and of etcd or bare PostgreSQL. Each
// measurement has a new cluster, because an idle one would prune during the turn of another.
func (c *storeCluster) runCommits(ctx context.Context, o options, out io.Writer) {
	stores := c.pickStores(o)
	c.makeDir()
	names, err := pick([]string{"baseline", "current", "peer"}, o.cases, func(name string) string { return name })
	c.check(err)
	for _, name := range names {
		switch name {
		case "baseline":
			c.buildDriver(ctx, name, c.baselineTree(ctx, o.baseline))
		case "current":
			c.buildDriver(ctx, name, "..")
		}
	}
	for _, store := range stores {
		peer := map[string]string{"builtin": "etcd", "postgres": "bare updates"}[store]
		fmt.Fprintf(out, "%s, %s, %v each; baseline: %s; peer: %s\n", store, callersText(durableCallers), o.window, o.baseline, peer)
		rounds := make(updateRounds, o.rounds)
		for round := range rounds {
			rounds[round] = make([]updateRun, len(names))
			for turn := range names {
				i := []int{turn, len(names) - 1 - turn}[round%2]
				r := c.measureCommits(ctx, o, store, names[i])
				rounds[round][i] = r
				fmt.Fprintf(out, "  round %d  %-8s %6.0f/s; p50 %5.1f ms, p99 %5.1f ms; nodes' CPU/update %3.0f µs\n",
					round+1, names[i], r.rate, millis(r.p50), millis(r.p99), micros(r.cpu))
			}
		}
		for i, name := range names {
			if current := slices.Index(names, "current"); current >= 0 && i != current {
				fmt.Fprintf(out, "  current / %s, median within a round: %.2fx\n", name, rounds.median(func(r []updateRun) float64 { return r[current].rate / r[i].rate }))
			}
		}
	}
}

// buildDriver builds the command bench of a tree, with testdata/commits.go.
func (c *storeCluster) buildDriver(ctx context.Context, name, tree string) {
	fmt.Fprintln(c.stderr, "building", name)
	driver, err := filepath.Abs("testdata/commits.go")
	c.check(err)
	overlay := filepath.Join(c.dir, "overlay.json")
	c.check(os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace": {"driver.go": %q}}`, driver), 0o600))
	c.output(exec.CommandContext(ctx, "go", "build", "-C", filepath.Join(tree, "bench"), "-overlay", overlay, "-o", filepath.Join(c.dir, name)))
}

func (c *storeCluster) measureCommits(ctx context.Context, o options, store, name string) (r updateRun) {
	if name == "peer" {
		return c.measurePeer(ctx, store, o.window)
	}
	warmUp, profiles := untilPruning, ""
	if o.quick {
		warmUp = 0
	}
	if o.profile != "" {
		profiles = filepath.Join(o.profile, name)
	}
	out := c.output(exec.CommandContext(ctx, filepath.Join(c.dir, name), "measure", store, warmUp.String(), o.window.String(), profiles))
	_, err := fmt.Sscan(out, &r.rate, &r.p50, &r.p99, &r.cpu)
	c.check(err)
	return r
}

func (c *storeCluster) measurePeer(ctx context.Context, store string, window time.Duration) updateRun {
	dir, stop := c.newCluster()
	defer stop()
	if store == "postgres" {
		c.db = pgtest.Start(c)
		c.createBareTable()
		return c.pgbench(ctx, bareConnections, window)
	}
	etcd := c.startEtcd(ctx, dir, c.stderr)
	return etcd.puts(ctx, etcd.bestConnections(ctx, window/10, c.stderr), durableCallers, window)
}
