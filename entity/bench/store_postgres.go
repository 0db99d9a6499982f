//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

const bareConnections = 64

func postgresCommand() *cobra.Command {
	return benchkit.Comparison{
		Name:        "postgres",
		Summary:     "Durable entities on PostgreSQL, versus bare updates",
		Rounds:      3,
		Window:      10 * time.Second,
		QuickWindow: time.Second,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.runPostgres(ctx, o, out)
		}),
	}.Command()
}

// runPostgres compares calls to durable entities with one PostgreSQL transaction per update.
func (c *storeCluster) runPostgres(ctx context.Context, o benchkit.Options, out io.Writer) {
	c.startOnPostgres(ctx, out)
	c.createBareTable()
	const (
		bareMany = iota
		many
		hot
		bareSingle
		single
	)
	bareLoad := func(name string, connections int) updateLoad {
		return updateLoad{"bare updates, " + name, func() updateRun { return c.pgbench(ctx, connections, o.Window) }}
	}
	rounds := c.compare(ctx, o, out, []updateLoad{
		bareMany:   bareLoad(fmt.Sprint(bareConnections, " connections"), bareConnections),
		many:       c.entityLoad(ctx, o.Window, "many"),
		hot:        c.entityLoad(ctx, o.Window, "hot"),
		bareSingle: bareLoad("1 connection", 1),
		single:     c.entityLoad(ctx, o.Window, "single"),
	})
	fmt.Fprintln(out, "within a round:")
	fmt.Fprintf(out, "  rate of entities / bare updates    %5.2fx (target: at least 2.5)\n",
		rounds.median(rateOf(many).over(rateOf(bareMany))))
	fmt.Fprintf(out, "  rate of one entity / all entities  %5.2fx (target: at least 1)\n",
		rounds.median(rateOf(hot).over(rateOf(many))))
	fmt.Fprintf(out, "  p50 of one caller / a bare update  %5.2fx (target: at most 3)\n",
		rounds.median(p50Of(single).over(p50Of(bareSingle))))
}

// createBareTable creates the table that pgbench updates.
func (c *storeCluster) createBareTable() {
	c.db.Query(fmt.Sprintf(`CREATE TABLE bare (key int PRIMARY KEY, version bigint NOT NULL, state bytea NOT NULL) WITH (fillfactor = 70);
		INSERT INTO bare SELECT i, 0, repeat('x', %d)::bytea FROM generate_series(1, %d) i; ANALYZE bare`, stateBytes, entityKeys))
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
func (c *storeCluster) runPgbench(
	ctx context.Context, script, isolation string, connections int, window time.Duration, flags ...string,
) (r updateRun, report string) {
	const connectionsPerSecond = 32
	dir, err := os.MkdirTemp("", "pgbench")
	c.check(err)
	defer os.RemoveAll(dir)
	program := "pgbench"
	if paths, _ := filepath.Glob("/usr/lib/postgresql/*/bin/pgbench"); len(paths) > 0 {
		program = paths[len(paths)-1]
	}
	seconds := int((window+time.Second-1)/time.Second) + connections/connectionsPerSecond
	flags = append(flags,
		"--no-vacuum", "--protocol=prepared", "--file=-", "--log",
		fmt.Sprint("--client=", connections),
		fmt.Sprint("--jobs=", min(connections, runtime.NumCPU())),
		fmt.Sprint("--time=", seconds),
		c.db.URL(),
	)
	cmd := exec.CommandContext(ctx, program, flags...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(),
		"PGPASSWORD="+pgtest.Password,
		"PGOPTIONS=-c default_transaction_isolation="+strings.ReplaceAll(isolation, " ", `\ `),
	)
	cmd.Stdin = strings.NewReader(script)
	output, err := cmd.CombinedOutput()
	_, tps, _ := strings.Cut(string(output), "\ntps = ") // excludes the time to connect
	if _, scanErr := fmt.Sscan(tps, &r.rate); err != nil || scanErr != nil {
		c.Fatalf("pgbench: %v\n%s", err, output)
	}
	latencies := c.readPgbenchLogs(dir)
	r.p50 = latencies.Quantile(0.5)
	r.p99 = latencies.Quantile(0.99)
	return r, string(output)
}

// readPgbenchLogs returns the latencies of the transactions that pgbench has logged in dir.
func (c *storeCluster) readPgbenchLogs(dir string) *benchkit.Histogram {
	h := new(benchkit.Histogram)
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
			h.Add(time.Duration(latency) * time.Microsecond)
		}
	}
	return h
}
