//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
)

const (
	durableCallers  = 256
	bareConnections = 64
)

// updateRun is the result of one load.
type updateRun struct {
	rate     float64 // per second
	p50, p99 time.Duration
	cpu      time.Duration // of the workers, per update; 0 for PostgreSQL and etcd
	updates  int64         // of entities, including the warm-up
}

// createBareTable creates the table that pgbench updates.
func (c *storeCluster) createBareTable() {
	c.db.Query(fmt.Sprintf(`CREATE TABLE bare (key int PRIMARY KEY, version bigint NOT NULL, state bytea NOT NULL) WITH (fillfactor = 70);
		INSERT INTO bare SELECT i, 0, repeat('x', %d)::bytea FROM generate_series(1, %d) i; ANALYZE bare`, stateBytes, entityKeys))
}

func postgresCommand() *cobra.Command {
	return comparison{
		name:        "postgres",
		summary:     "Durable entities on PostgreSQL, versus bare updates",
		rounds:      3,
		window:      10 * time.Second,
		quickWindow: time.Second,
		run: withCluster(func(ctx context.Context, c *storeCluster, o options, out io.Writer) {
			c.runPostgres(ctx, o, out)
		}),
	}.command()
}

// runPostgres compares calls to durable entities with one PostgreSQL transaction per update.
func (c *storeCluster) runPostgres(ctx context.Context, o options, out io.Writer) {
	c.startOnPostgres(ctx, out)
	c.createBareTable()
	r := c.compare(ctx, o, out, []updateLoad{
		{fmt.Sprintf("bare updates, %d connections", bareConnections), func() updateRun { return c.pgbench(ctx, bareConnections, o.window) }},
		c.entityLoad(ctx, o, "many"),
		c.entityLoad(ctx, o, "hot"),
		{"bare updates, 1 connection", func() updateRun { return c.pgbench(ctx, 1, o.window) }},
		c.entityLoad(ctx, o, "single"),
	})
	fmt.Fprintf(out, "within a round:\n  rate of entities / bare updates    %5.2fx (target: at least 2.5)\n", r.median(func(r []updateRun) float64 { return r[1].rate / r[0].rate }))
	fmt.Fprintf(out, "  rate of one entity / all entities  %5.2fx (target: at least 1)\n", r.median(func(r []updateRun) float64 { return r[2].rate / r[1].rate }))
	fmt.Fprintf(out, "  p50 of one caller / a bare update  %5.2fx (target: at most 3)\n", r.median(func(r []updateRun) float64 { return float64(r[4].p50) / float64(r[3].p50) }))
}

// updateLoad is one row of a comparison.
type updateLoad struct {
	name string
	run  func() updateRun
}

// entityLoad returns the calls of the phase "many", "hot" or "single".
func (c *storeCluster) entityLoad(ctx context.Context, o options, phase string) updateLoad {
	name, callers, keys := "entities, ", durableCallers, c.keys
	switch phase {
	case "hot":
		name, keys = "one entity, ", keys[:1]
	case "single":
		callers = 1
	}
	return updateLoad{name + callersText(callers), func() updateRun { return c.updates(ctx, phase, callers, keys, o.window) }}
}

// updateRounds holds, for each round, the result of each load.
type updateRounds [][]updateRun

func (rounds updateRounds) median(of func(round []updateRun) float64) float64 {
	var list []float64
	for _, round := range rounds {
		list = append(list, of(round))
	}
	slices.Sort(list)
	return (list[(len(list)-1)/2] + list[len(list)/2]) / 2
}

// compare runs the loads in turn, checks that each update of an entity was applied once, and prints
// the medians over the rounds.
func (c *storeCluster) compare(ctx context.Context, o options, out io.Writer, loads []updateLoad) updateRounds {
	rounds, acknowledged := make(updateRounds, o.rounds), int64(len(c.keys))
	for i := range rounds {
		for _, l := range loads {
			r := l.run()
			rounds[i], acknowledged = append(rounds[i], r), acknowledged+r.updates
		}
	}
	if applied := c.total(ctx, func(a *account) int { return a.Updates }); applied != acknowledged {
		c.Fatalf("%d updates were acknowledged, but %d applied", acknowledged, applied)
	}
	fmt.Fprintf(out, "medians of %s of %v\n%-30s %10s %9s %9s %22s\n", roundsText(o.rounds), o.window, "", "updates/s", "p50, µs", "p99, µs", "nodes' CPU/update, µs")
	for i, l := range loads {
		fmt.Fprintf(out, "%-30s %10.0f %9.0f %9.0f %22.1f\n", l.name, rounds.median(func(r []updateRun) float64 { return r[i].rate }),
			rounds.median(func(r []updateRun) float64 { return micros(r[i].p50) }), rounds.median(func(r []updateRun) float64 { return micros(r[i].p99) }),
			rounds.median(func(r []updateRun) float64 { return micros(r[i].cpu) }))
	}
	return rounds
}

// updates calls random keys in a closed loop, for a fifth of the window and then for the window.
func (c *storeCluster) updates(ctx context.Context, phase string, callers int, keys []string, window time.Duration) updateRun {
	call := func(ctx context.Context) error {
		_, err := update.Call(ctx, c.n, keys[randomIndex(len(keys))], nil)
		return err
	}
	warm := c.closedLoop(ctx, callers, window/5, call)
	defer c.profile(ctx, phase)()
	before, began := c.usage(ctx, false, new(histogram)), time.Now()
	h := c.closedLoop(ctx, callers, window, call)
	r := updateRun{rate: float64(h.total) / time.Since(began).Seconds(), p50: h.quantile(0.5), p99: h.quantile(0.99), updates: int64(warm.total + h.total)}
	for i, u := range c.usage(ctx, false, new(histogram)) {
		r.cpu += (u.CPU - before[i].CPU) / time.Duration(max(h.total, 1))
	}
	return r
}

// closedLoop repeats call from several goroutines for d, and returns its latencies.
func (c *storeCluster) closedLoop(ctx context.Context, callers int, d time.Duration, call func(context.Context) error) *histogram {
	var g errgroup.Group
	latencies, end := make([]histogram, callers), time.Now().Add(d)
	for i := range latencies {
		g.Go(func() error {
			for began := time.Now(); began.Before(end); began = time.Now() {
				if err := call(ctx); err != nil {
					return err
				}
				latencies[i].add(time.Since(began))
			}
			return nil
		})
	}
	c.check(g.Wait())
	all := new(histogram)
	for i := range latencies {
		all.merge(&latencies[i])
	}
	return all
}

// pgbench updates random rows, one per transaction.
func (c *storeCluster) pgbench(ctx context.Context, connections int, window time.Duration) updateRun {
	script := fmt.Sprintf("\\set key random(1, %d)\nUPDATE bare SET version = version + 1, state = '%s' WHERE key = :key;\n",
		entityKeys, strings.Repeat("y", stateBytes))
	r, _ := c.runPgbench(ctx, script, "read committed", connections, window)
	return r
}

// runPgbench runs a script with prepared statements. It rounds the window up to whole seconds, and
// adds time for connecting, which pgbench excludes from its rate.
func (c *storeCluster) runPgbench(ctx context.Context, script, isolation string, connections int, window time.Duration, flags ...string) (r updateRun, report string) {
	dir, err := os.MkdirTemp("", "pgbench")
	c.check(err)
	defer os.RemoveAll(dir)
	program := "pgbench"
	if paths, _ := filepath.Glob("/usr/lib/postgresql/*/bin/pgbench"); len(paths) > 0 {
		program = paths[len(paths)-1]
	}
	cmd := exec.CommandContext(ctx, program, append(flags, "--no-vacuum", "--protocol=prepared", "--file=-", "--log",
		fmt.Sprint("--client=", connections), fmt.Sprint("--jobs=", min(connections, runtime.NumCPU())),
		fmt.Sprint("--time=", int((window+time.Second-1)/time.Second)+connections/32), c.db.URL())...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "PGPASSWORD="+pgtest.Password,
		"PGOPTIONS=-c default_transaction_isolation="+strings.ReplaceAll(isolation, " ", `\ `))
	cmd.Stdin = strings.NewReader(script)
	output, err := cmd.CombinedOutput()
	_, tps, _ := strings.Cut(string(output), "\ntps = ") // excludes the time to connect
	if _, scanErr := fmt.Sscan(tps, &r.rate); err != nil || scanErr != nil {
		c.Fatalf("pgbench: %v\n%s", err, output)
	}
	var h histogram
	logs, _ := filepath.Glob(filepath.Join(dir, "pgbench_log.*"))
	for _, path := range logs {
		log, err := os.ReadFile(path)
		c.check(err)
		for line := range strings.Lines(string(log)) { // client, transaction, latency in µs, ...
			text := strings.Fields(line)[2]
			if text == "failed" { // the time was up before its next retry
				continue
			}
			latency, err := strconv.Atoi(text)
			c.check(err)
			h.add(time.Duration(latency) * time.Microsecond)
		}
	}
	r.p50, r.p99 = h.quantile(0.5), h.quantile(0.99)
	return r, string(output)
}

// randomIndex returns a number below n. Concurrent callers need no shared, seeded source.
func randomIndex(n int) int { return rand.IntN(n) } //nolint:forbidigo // runs need not repeat
