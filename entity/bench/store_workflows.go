//go:build unix

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// workflowFlags holds the flags of "bench workflows".
type workflowFlags struct {
	cases      *benchkit.Selection
	binary     string
	partitions int // of Restate
}

func workflowsCommand() *cobra.Command {
	flags := workflowFlags{cases: benchkit.SelectAll("restate", "position", "sleeping", "queued")}
	cmd := benchkit.Comparison{
		Name:        "workflows",
		Summary:     "Node.js workflows versus Restate's, late steps, and sleeping or queued runs; needs npm",
		Rounds:      3,
		Window:      6 * time.Second,
		QuickWindow: time.Second,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.runWorkflows(ctx, o, flags, out)
		}),
	}.Command()
	flags.cases.AddFlag(cmd, "cases", "the measurements to make")
	cmd.Flags().IntVar(&flags.partitions, "partitions", 3, "number of Restate's partitions")
	addBinaryFlag(cmd, &flags.binary)
	return cmd
}

// runWorkflows measures apps/workflows.mjs. The working directory must be this package's.
func (c *storeCluster) runWorkflows(ctx context.Context, o benchkit.Options, flags workflowFlags, out io.Writer) {
	c.makeDir()
	r := &restateComparison{storeCluster: c, meshnode: c.buildMeshnode(ctx, flags.binary)}
	position := 5000
	sleepers := 100_000
	queued := 20_000
	if o.Quick {
		position = 100
		sleepers = 200
		queued = 200
	}
	for _, name := range flags.cases.Names {
		switch name {
		case "restate":
			r.compareWorkflows(ctx, o, flags.partitions, out)
		case "position":
			r.measurePosition(ctx, o, position, out)
		case "sleeping":
			r.measureSleepers(ctx, o, sleepers, out)
		case "queued":
			r.measureQueued(ctx, o, queued, out)
		}
	}
}

// workflowService is a running cluster that serves workflows.
type workflowService struct {
	*counterService
	runs atomic.Int64
}

// newRun returns an unused number. connect takes the lowest ones.
func (s *workflowService) newRun() int { return counterKeys + int(s.runs.Add(1)) }

func workflowPath(method string) string { return "/v1/call/" + method + "?key=run-%d&timeout=1m" }

// run starts a run on meshnode, and decodes its result.
func (s *workflowService) run(workflow, input string, result any) error {
	return s.postJSON(workflowPath(workflow+".Start")+"&wait", s.newRun(), input, result)
}

func (s *workflowService) postJSON(path string, id int, body string, reply any) error {
	text, err := s.post(path, id, body)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(text), reply)
}

func (r *restateComparison) startWorkflows(ctx context.Context) (_ *workflowService, stop func()) {
	dir, stop := r.newCluster()
	s := r.startDaemons(ctx, r.meshnode, counterApp{workflows: true}, dir)
	s.path = workflowPath("order.Start")
	r.connect(ctx, s)
	return &workflowService{counterService: s}, stop
}

func (r *restateComparison) compareWorkflows(ctx context.Context, o benchkit.Options, partitions int, out io.Writer) {
	r.install(ctx)
	onMeshnode := func() []updateRun {
		s, stop := r.startWorkflows(ctx)
		defer stop()
		return r.loadOrders(ctx, o.Window, s.urls, func(n *int) error { return s.run("order", `{"n":1}`, n) })
	}
	onRestate := func() []updateRun {
		dir, stop := r.newCluster()
		defer stop()
		s := &workflowService{counterService: r.startRestate(ctx, dir, partitions, "RESTATE_DEFAULT_REPLICATION=2")}
		s.path = "/order/run-%d/run/send" // Unlike a call, it can be repeated.
		r.connect(ctx, s.counterService)
		return r.loadOrders(ctx, o.Window, nil, func(n *int) error { return s.postJSON("/order/run-%d/run", s.newRun(), `{"n":1}`, n) })
	}
	rounds := make(updateRounds, o.Rounds)
	for i := range rounds {
		rounds[i] = append(onMeshnode(), onRestate()...)
	}
	fmt.Fprintf(out, "three steps on three nodes; Restate %s with %d partitions and replication 2\n", restateVersion, partitions)
	writeRestateTable(out, o, rounds, "runs/s", 3, 0.5)
}

// loadOrders warms a cluster up, and measures all connections and then one caller. order runs one workflow.
func (c *storeCluster) loadOrders(ctx context.Context, window time.Duration, profiled []string, order func(result *int) error) []updateRun {
	load := func(callers int, window time.Duration) updateRun {
		return c.measureLoop(ctx, callers, window, func() error {
			var result int
			if err := order(&result); err != nil || result == 4 {
				return err
			}
			return fmt.Errorf("a run has returned %d, want 4", result)
		})
	}
	load(counterConnections, window) // Node.js compiles its hot code
	var g errgroup.Group
	g.Go(func() error { return c.profileNodes(ctx, "workflows", profiled, window) })
	runs := []updateRun{load(counterConnections, window), load(1, window/2)}
	c.check(g.Wait())
	return runs
}

// measurePosition compares the time from one step to the next, early and late in a run.
func (r *restateComparison) measurePosition(ctx context.Context, o benchkit.Options, position int, out io.Writer) {
	const (
		early  = 10 // the position of the first early step
		sample = 50 // steps at each position
	)
	s, stop := r.startWorkflows(ctx)
	defer stop()
	r.measureLoop(ctx, 8, o.Window, func() error { return s.run("long", "20", new(any)) }) // a cold app would slow the early steps
	for range o.Rounds {
		var times, gaps []float64
		r.check(s.run("long", strconv.Itoa(position+sample+1), &times))
		for i, at := range times[1:] {
			gaps = append(gaps, at-times[i])
		}
		first := benchkit.Median(gaps[early : early+sample])
		last := benchkit.Median(gaps[position:])
		fmt.Fprintf(out, "median of %d steps: %.2f ms from position %d, %.2f ms from %d: %.2fx (target: 1)\n",
			sample, first, early, last, position, last/first)
	}
}

// measureSleepers compares an idle cluster with and without sleeping runs.
func (r *restateComparison) measureSleepers(ctx context.Context, o benchkit.Options, runs int, out io.Writer) {
	s, stop := r.startWorkflows(ctx)
	defer stop()
	fmt.Fprintln(out, "no sleeping runs:")
	r.reportIdle(ctx, s, o.Window, out)
	g, starting := errgroup.WithContext(ctx)
	g.SetLimit(counterConnections)
	began := time.Now()
	for id := 0; id < runs && starting.Err() == nil; id++ {
		g.Go(func() error { return s.postJSON(workflowPath("sleeper.Start"), id, "{}", new(any)) })
	}
	r.check(g.Wait())
	fmt.Fprintf(out, "%d sleeping runs, started in %.0f s (targets: under 2 %%, and the same heap):\n", runs, time.Since(began).Seconds())
	r.sleep(ctx, o.Window) // the nodes evict the entities
	r.reportIdle(ctx, s, 2*o.Window, out)
	for id := runs - 1; id >= 0; id -= 100 {
		var status struct{ Detail string }
		r.check(s.postJSON(workflowPath("sleeper.Status"), id, "{}", &status))
		if !strings.HasPrefix(status.Detail, "sleep:") {
			r.Fatalf("run %d does not sleep: %q", id, status.Detail)
		}
	}
}

// reportIdle prints the CPU usage of each node, and the memory of its app.
func (c *storeCluster) reportIdle(ctx context.Context, s *workflowService, window time.Duration, out io.Writer) {
	var memory map[string]struct{ HeapUsed, RSS float64 } // each run adds its node
	for len(memory) < len(s.nodes) {
		c.check(s.run("memory", "{}", &memory))
	}
	c.sleep(ctx, window/2)
	var before []time.Duration
	for _, pid := range s.nodes {
		before = append(before, cpuTimes([]int{pid}).nodes)
	}
	c.sleep(ctx, window)
	for i, pid := range s.nodes {
		name := fmt.Sprint("node-", i+1)
		used := cpuTimes([]int{pid}).nodes - before[i]
		fmt.Fprintf(out, "  %s: %.1f %% of a core; its app has %.1f MB of live heap, and %.0f MB resident\n",
			name, 100*used.Seconds()/window.Seconds(), memory[name].HeapUsed/1e6, memory[name].RSS/1e6)
	}
}
