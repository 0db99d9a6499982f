//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
)

// modestRate is the load, in calls per second, whose latency "bench backup" measures.
const modestRate = 500

// backupComparison holds the flags and the state of "bench backup".
type backupComparison struct {
	*storeCluster
	o        options
	binary   string
	entities int
	table    rangeTable
}

func backupCommand() *cobra.Command {
	r := new(backupComparison)
	cmd := comparison{
		name:        "backup",
		summary:     "Imports versus calls, and the latency of calls during a backup; needs npm",
		rounds:      1,
		window:      4 * time.Second,
		quickWindow: time.Second,
		noProfile:   true,
		run: withCluster(func(ctx context.Context, c *storeCluster, o options, out io.Writer) {
			r.storeCluster = c
			r.o = o
			r.run(ctx, out)
		}),
	}.command()
	cmd.Flags().IntVar(&r.entities, "entities", 200_000, "number of entities to import")
	setQuickDefault(cmd, "entities", 5000)
	addBinaryFlag(cmd, &r.binary)
	return cmd
}

func (r *backupComparison) run(ctx context.Context, out io.Writer) {
	r.check(checkRange("--entities", r.entities, 1, 10_000_000))
	r.makeDir()
	b := r.buildMeshnode(ctx, r.binary)
	var lines []byte
	for i := range r.entities {
		lines = fmt.Appendf(lines, `{"key":%q,"schema":1,"state":{"count":1}}`+"\n", storedKey(i))
	}
	file := filepath.Join(r.dir, "counters.jsonl")
	r.check(os.WriteFile(file, lines, 0o600))
	for round := range r.o.rounds {
		fmt.Fprintln(r.stderr, "round", round+1)
		r.measureRound(ctx, b, file)
	}
	fmt.Fprintf(out, "three nodes with the built-in store and Node.js; %d imported entities; %s create entities; latency at %d calls/s; %s of %v\n",
		r.entities, callersText(counterConnections), modestRate, roundsText(r.o.rounds), r.o.window)
	r.check(r.table.write(out))
}

func (r *backupComparison) measureRound(ctx context.Context, b build, file string) {
	dir, stop := r.newCluster()
	defer stop()
	s := r.startDaemons(ctx, b, counterApp{}, dir)
	timeCommand := func(args ...string) time.Duration {
		began := time.Now()
		r.output(exec.CommandContext(ctx, b.daemon, append(args, "--addr", s.addr)...))
		return time.Since(began)
	}
	r.connect(ctx, s)
	r.loadCounters(ctx, s, counterConnections, counterKeys, r.o.window) // Node.js compiles its hot code

	var created atomic.Int64
	calls := r.measureLoop(ctx, counterConnections, r.o.window, func() error {
		_, err := s.post(s.path, counterKeys+int(created.Add(1)), `{"n":1}`)
		return err
	})
	importRate := float64(r.entities) / timeCommand("entity", "import", "counter", file).Seconds()
	r.table.add("calls, entities/s", calls.rate)
	r.table.add("import, entities/s", importRate)
	r.table.add("import / calls", importRate/calls.rate)

	r.connect(ctx, s)   // The connections have been idle,
	r.check(s.verify()) // and the import may have evicted the counters.
	idle := func() { r.sleep(ctx, r.o.window/2) }
	without := r.latencyDuring(ctx, s, idle)
	var seconds []float64
	during := r.latencyDuring(ctx, s, func() {
		for began := time.Now(); time.Since(began) < r.o.window; {
			seconds = append(seconds, timeCommand("store", "backup", filepath.Join(dir, "mesh.backup")).Seconds())
		}
	})
	without.merge(r.latencyDuring(ctx, s, idle))
	r.check(s.verify())
	r.table.add("one backup, s", median(seconds))
	r.table.add("p99 without a backup, ms", millis(without.quantile(0.99)))
	r.table.add("p99 during a backup, ms", millis(during.quantile(0.99)))
	r.table.add("p99 during / without", millis(during.quantile(0.99))/millis(without.quantile(0.99)))
}

// latencyDuring makes calls at modestRate while work runs. Latency counts from when a call was due, so a stall
// counts for every call that it delays.
func (r *backupComparison) latencyDuring(ctx context.Context, s *counterService, work func()) *histogram {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var mu sync.Mutex
	latencies := new(histogram)
	var g errgroup.Group
	g.Go(func() error {
		for due := time.Now(); pause.Sleep(ctx, time.Until(due)); due = due.Add(time.Second / modestRate) {
			g.Go(func() error {
				err := s.increment(randomIndex(counterKeys))
				mu.Lock()
				defer mu.Unlock()
				latencies.add(time.Since(due))
				return err
			})
		}
		return nil
	})
	work()
	stop()
	r.check(g.Wait())
	return latencies
}
