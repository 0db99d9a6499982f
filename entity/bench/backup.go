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

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// modestRate is the load, in calls per second, whose latency "bench backup" measures.
const modestRate = 500

// backupComparison holds the flags and the state of "bench backup".
type backupComparison struct {
	*storeCluster
	o        benchkit.Options
	binary   string
	entities int
	table    benchkit.RangeTable
}

func backupCommand() *cobra.Command {
	r := new(backupComparison)
	cmd := benchkit.Comparison{
		Name:        "backup",
		Summary:     "Imports versus calls, and the latency of calls during a backup; needs npm",
		Rounds:      1,
		Window:      4 * time.Second,
		QuickWindow: time.Second,
		NoProfile:   true,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			r.storeCluster = c
			r.o = o
			r.run(ctx, out)
		}),
	}.Command()
	cmd.Flags().IntVar(&r.entities, "entities", 200_000, "number of entities to import")
	benchkit.SetQuickDefault(cmd, "entities", 5000)
	addBinaryFlag(cmd, &r.binary)
	return cmd
}

func (r *backupComparison) run(ctx context.Context, out io.Writer) {
	r.check(benchkit.CheckRange("--entities", r.entities, 1, 10_000_000))
	r.makeDir()
	b := r.buildMeshnode(ctx, r.binary)
	var lines []byte
	for i := range r.entities {
		lines = fmt.Appendf(lines, `{"key":%q,"schema":1,"state":{"count":1}}`+"\n", storedKey(i))
	}
	file := filepath.Join(r.dir, "counters.jsonl")
	r.check(os.WriteFile(file, lines, 0o600))
	for round := range r.o.Rounds {
		fmt.Fprintln(r.stderr, "round", round+1)
		r.measureRound(ctx, b, file)
	}
	fmt.Fprintf(out, "three nodes with the built-in store and Node.js; %d imported entities; %s create entities; latency at %d calls/s; %s of %v\n",
		r.entities, benchkit.CallersText(counterConnections), modestRate, benchkit.RoundsText(r.o.Rounds), r.o.Window)
	r.check(r.table.Write(out))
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
	r.loadCounters(ctx, s, counterConnections, counterKeys, r.o.Window) // Node.js compiles its hot code

	var created atomic.Int64
	calls := r.measureLoop(ctx, counterConnections, r.o.Window, func() error {
		_, err := s.post(s.path, counterKeys+int(created.Add(1)), `{"n":1}`)
		return err
	})
	importRate := float64(r.entities) / timeCommand("entity", "import", "counter", file).Seconds()
	r.table.Add("calls, entities/s", calls.rate)
	r.table.Add("import, entities/s", importRate)
	r.table.Add("import / calls", importRate/calls.rate)

	r.connect(ctx, s)   // The connections have been idle,
	r.check(s.verify()) // and the import may have evicted the counters.
	idle := func() { r.sleep(ctx, r.o.Window/2) }
	without := r.latencyDuring(ctx, s, idle)
	var seconds []float64
	during := r.latencyDuring(ctx, s, func() {
		for began := time.Now(); time.Since(began) < r.o.Window; {
			seconds = append(seconds, timeCommand("store", "backup", filepath.Join(dir, "mesh.backup")).Seconds())
		}
	})
	without.Merge(r.latencyDuring(ctx, s, idle))
	r.check(s.verify())
	r.table.Add("one backup, s", benchkit.Median(seconds))
	r.table.Add("p99 without a backup, ms", millis(without.Quantile(0.99)))
	r.table.Add("p99 during a backup, ms", millis(during.Quantile(0.99)))
	r.table.Add("p99 during / without", millis(during.Quantile(0.99))/millis(without.Quantile(0.99)))
}

// latencyDuring makes calls at modestRate while work runs. Latency counts from when a call was due, so a stall
// counts for every call that it delays.
func (r *backupComparison) latencyDuring(ctx context.Context, s *counterService, work func()) *benchkit.Histogram {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var mu sync.Mutex
	latencies := new(benchkit.Histogram)
	var g errgroup.Group
	g.Go(func() error {
		for due := time.Now(); pause.Sleep(ctx, time.Until(due)); due = due.Add(time.Second / modestRate) {
			g.Go(func() error {
				err := s.increment(benchkit.RandomIndex(counterKeys))
				mu.Lock()
				defer mu.Unlock()
				latencies.Add(time.Since(due))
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
