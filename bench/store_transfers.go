//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
)

const (
	openingBalance = 1_000_000_000 // no account runs out
	zipfExponent   = 1.5
	// untilPruning is how long a load runs before a store deletes the results of its first calls.
	untilPruning = 26 * time.Second
)

// distribution draws the accounts of a transfer. The receiver is drawn again while it equals the sender.
type distribution struct {
	name    string
	draw    func() int
	pgbench string // the same as draw, in pgbench's language
}

func distributions() []distribution {
	zipf := rand.NewZipf(rand.New(sharedSource{}), zipfExponent, 1, entityKeys-1) // the weight of k is (1+k)^-s
	return []distribution{
		{"uniform", func() int { return randomIndex(entityKeys) }, fmt.Sprintf("random(0, %d)", entityKeys-1)},
		{"zipf", func() int { return int(zipf.Uint64()) }, fmt.Sprintf("random_zipfian(0, %d, %v)", entityKeys-1, zipfExponent)},
		{"opposite", func() int { return randomIndex(2) }, "random(0, 1)"},
	}
}

// sharedSource is a rand.Source that is safe for concurrent use.
type sharedSource struct{}

// Uint64 implements rand.Source.
func (sharedSource) Uint64() uint64 { return rand.Uint64() } //nolint:forbidigo // runs need not repeat

// transferBench compares transfers between entities with those between the rows of a table.
type transferBench struct {
	*storeCluster
	o      options
	out    io.Writer
	cases  []distribution
	rates  map[transferCell][]float64 // one per round
	setups map[transferCell]sqlSetup  // pgbench's fastest
	failed atomic.Int64               // calls so far
}

type transferCell struct{ peer, distribution string }

func transfersCommand() *cobra.Command {
	peers := &selection{
		all:   []string{"meshnode", "builtin", "pgbench", "read-committed"},
		names: []string{"meshnode", "pgbench"},
	}
	cases := selectAll(namesOf(distributions(), func(d distribution) string { return d.name })...)
	cmd := comparison{
		name:        "transfers",
		summary:     "Transactions over two accounts on PostgreSQL, versus serializable ones; needs pgbench 15 or later",
		rounds:      3,
		window:      4 * time.Second,
		quickWindow: time.Second,
		run: withCluster(func(ctx context.Context, c *storeCluster, o options, out io.Writer) {
			c.runTransfers(ctx, o, peers.names, cases, out)
		}),
	}.command()
	peers.addFlag(cmd, "peers", "the systems to measure; also builtin (meshnode on that store) or read-committed (pgbench at that level)")
	cases.addFlag(cmd, "cases", "how the accounts are drawn")
	return cmd
}

func (c *storeCluster) runTransfers(ctx context.Context, o options, peers []string, cases *selection, out io.Writer) {
	b := &transferBench{
		storeCluster: c,
		o:            o,
		out:          out,
		cases:        slices.DeleteFunc(distributions(), func(d distribution) bool { return !cases.has(d.name) }),
		rates:        map[transferCell][]float64{},
		setups:       map[transferCell]sqlSetup{},
	}
	c.makeDir()
	c.db = pgtest.Start(c)
	fmt.Fprintf(out, "PostgreSQL %s, fsync %s; %d accounts; 3 nodes with %s; %v each\n",
		c.db.Query("SHOW server_version"), c.db.Query("SHOW fsync"), entityKeys, callersText(durableCallers), o.window)
	order := slices.Clone(peers)
	for round := range o.rounds {
		fmt.Fprintln(out, "round", round+1)
		for _, peer := range order {
			if isolationOf(peer) != "" {
				b.measureSQL(ctx, peer)
			} else {
				b.measureNodes(ctx, peer)
			}
		}
		slices.Reverse(order)
	}
	b.summarize(peers)
	if n := b.failed.Load(); n > 0 {
		c.Fatalf("%d transfers failed", n)
	}
}

// measureNodes runs all cases on a new cluster, once its store prunes. It then removes the cluster and its
// tables, so that neither pruning nor vacuuming takes time from pgbench.
func (b *transferBench) measureNodes(ctx context.Context, peer string) {
	dir, stop := b.newCluster()
	c := newStoreCluster(slices.Clone(b.keys), b.profiles, b.stderr)
	c.dir = dir
	if peer == "meshnode" {
		c.db = b.db
		defer b.db.Query("DROP SCHEMA IF EXISTS meshnode CASCADE")
	}
	defer stop()
	defer c.close()
	c.startNodes(ctx)
	k := &bank{storeCluster: c, failed: &b.failed}
	k.open(ctx)
	if !b.o.quick {
		k.load(ctx, b.cases[0], untilPruning)
	}
	for _, d := range b.cases {
		r, details := k.measure(ctx, peer+"-"+d.name, d, b.o.window)
		b.record(transferCell{peer, d.name}, r, details)
	}
	k.verify(ctx)
}

func (b *transferBench) record(cell transferCell, r updateRun, details string) {
	b.rates[cell] = append(b.rates[cell], r.rate)
	fmt.Fprintf(b.out, "  %-14s %-8s %6.0f/s; p50 %5.1f ms, p99 %6.1f ms; %s\n", cell.peer, cell.distribution, r.rate, millis(r.p50), millis(r.p99), details)
}

func (b *transferBench) summarize(peers []string) {
	fmt.Fprintf(b.out, "all totals are intact; medians and ranges of %s, with ratios within a round:\n", roundsText(b.o.rounds))
	printRatio := func(name string, of, to transferCell) {
		var ratios []float64
		for round, base := range b.rates[to] {
			ratios = append(ratios, b.rates[of][round]/base)
		}
		if ratios != nil && of != to {
			fmt.Fprintf(b.out, "; %.2fx %s (%.2f to %.2f)", median(ratios), name, slices.Min(ratios), slices.Max(ratios))
		}
	}
	for _, d := range b.cases {
		for _, peer := range peers {
			cell := transferCell{peer, d.name}
			rates := slices.Clone(b.rates[cell])
			fmt.Fprintf(b.out, "  %-14s %-8s %6.0f/s (%.0f to %.0f)", peer, d.name, median(rates), slices.Min(rates), slices.Max(rates))
			printRatio("pgbench", cell, transferCell{"pgbench", d.name})
			printRatio("uniform", cell, transferCell{peer, "uniform"})
			fmt.Fprintln(b.out)
		}
	}
}

// bank is a cluster of wallets.
//
// Invariant: unless a call has failed or is in flight, expected holds the balance of each key.
type bank struct {
	*storeCluster
	expected map[string]*atomic.Int64
	failed   *atomic.Int64
}

// open creates the accounts. The two hottest get different owners, which is the slower and more likely case.
func (k *bank) open(ctx context.Context) {
	table := k.n.TableOf(wallets.Name())
	owner := func(key string) string { return table.Owners(table.Partition(key), 1, nil)[0] }
	other := slices.IndexFunc(k.keys, func(key string) bool { return owner(key) != owner(k.keys[0]) })
	k.keys[1], k.keys[other] = k.keys[other], k.keys[1]
	k.expected = map[string]*atomic.Int64{}
	for _, key := range k.keys {
		k.expected[key] = new(atomic.Int64)
	}
	k.eachKey(ctx, func(ctx context.Context, key string) error {
		_, err := deposit.Call(ctx, k.n, key, new(k.expected[key].Add(openingBalance)))
		return err
	})
}

// load transfers in a closed loop. The latencies include those of failed calls.
func (k *bank) load(ctx context.Context, d distribution, window time.Duration) *histogram {
	return k.closedLoop(ctx, durableCallers, window, func(ctx context.Context) error {
		from := k.keys[d.draw()]
		to := k.keys[d.draw()]
		for to == from {
			to = k.keys[d.draw()]
		}
		if _, err := transfer.Call(ctx, k.n, from, &payment{To: to, Amount: 1}); err == nil {
			k.expected[from].Add(-1)
			k.expected[to].Add(1)
		} else if k.failed.Add(1) == 1 {
			fmt.Fprintln(k.stderr, "the first failed transfer:", err)
		}
		return ctx.Err()
	})
}

func (k *bank) measure(ctx context.Context, phase string, d distribution, window time.Duration) (r updateRun, details string) {
	k.load(ctx, d, window/5)
	defer k.profile(ctx, phase)()
	before := k.metrics(ctx)
	usedBefore := k.usage(ctx, false, new(histogram))
	failedBefore := k.failed.Load()
	began := time.Now()
	h := k.load(ctx, d, window)
	failed := k.failed.Load() - failedBefore
	done := int64(h.total) - failed
	r = updateRun{rate: float64(done) / time.Since(began).Seconds(), p50: h.quantile(0.5), p99: h.quantile(0.99)}
	for i, u := range k.usage(ctx, false, new(histogram)) {
		r.cpu += (u.CPU - usedBefore[i].CPU) / time.Duration(max(done, 1))
	}
	after := k.metrics(ctx)
	count := func(name string) float64 {
		name = "meshnode_" + name + "_total"
		if _, ok := after[name]; !ok {
			k.Fatalf("the nodes have no metric %s", name)
		}
		return after[name] - before[name]
	}
	return r, fmt.Sprintf("%d done, %d failed; %.0f runs, %.0f commits, %.0f conflicts, %.0f busy loans; nodes' CPU/transfer %.0f µs",
		done, failed, count("transaction_runs"), count("transaction_commits"), count("transaction_conflicts"), count("loans_busy"), micros(r.cpu))
}

// verify checks the total, and each balance if the outcomes of all calls are known.
func (k *bank) verify(ctx context.Context) {
	var total atomic.Int64
	k.eachKey(ctx, func(ctx context.Context, key string) error {
		balance, err := showBalance.Call(ctx, k.n, key, nil)
		if err != nil {
			return err
		}
		if want := k.expected[key].Load(); *balance != want && k.failed.Load() == 0 {
			return fmt.Errorf("%s has %d, but the acknowledged transfers leave %d", key, *balance, want)
		}
		total.Add(*balance)
		return nil
	})
	if drift := total.Load() - entityKeys*openingBalance; drift != 0 {
		k.Fatalf("the total of the entities has changed by %d", drift)
	}
}
