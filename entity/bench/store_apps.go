//go:build unix

package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// largeStateItems is the number of objects, of 52 bytes each, in a state of 1 MB.
const largeStateItems = 19_300

// appCase is one load of the comparison "apps".
type appCase struct {
	name, title   string
	app           counterApp
	callers, keys int
	large         bool // key 0 has a large state
	neighbors     int  // busy entities with large states, in the process of key 0
}

func appCases() []appCase {
	const many = counterConnections
	return []appCase{
		{name: "durable", title: "1,000 keys, 64 connections", callers: many, keys: counterKeys},
		{name: "hot", title: "one durable key, 64 connections", callers: many, keys: 1},
		{name: "memory", title: "1,000 keys, 64 connections", app: counterApp{inMemory: true}, callers: many, keys: counterKeys},
		{name: "large-node", title: "one caller writes to 1 MB of durable state", callers: 1, keys: 1, large: true},
		{name: "large-python", title: "one caller writes to 1 MB of durable state", app: counterApp{python: true}, callers: 1, keys: 1, large: true},
		{name: "neighbor", title: "a tiny entity in a process with four busy ones of 1 MB", callers: 1, keys: 1, neighbors: 4},
	}
}

// appRun is the result of one measurement.
type appRun struct {
	updateRun
	perCall processCPU // zero if neighbors use most of the CPU
}

func appsCommand() *cobra.Command {
	cases := benchkit.SelectAll(benchkit.NamesOf(appCases(), func(a appCase) string { return a.name })...)
	var binary string
	cmd := benchkit.Comparison{
		Name:        "apps",
		Summary:     "Entities in Node.js and Python over HTTP, with small and large states; needs npm",
		Rounds:      7,
		Window:      2 * time.Second,
		QuickWindow: time.Second,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.runApps(ctx, o, cases, binary, out)
		}),
	}.Command()
	cases.AddFlag(cmd, "cases", "the loads to measure")
	addBinaryFlag(cmd, &binary)
	return cmd
}

// runApps measures entities in Node.js and Python apps.
func (c *storeCluster) runApps(ctx context.Context, o benchkit.Options, cases *benchkit.Selection, binary string, out io.Writer) {
	c.makeDir()
	b := c.buildMeshnode(ctx, binary)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // spinning threads would take CPU from the nodes
	fmt.Fprintf(out, "three nodes in %s; %s of %v; CPU is per call\n", os.TempDir(), benchkit.RoundsText(o.Rounds), o.Window)
	for _, a := range appCases() {
		if !cases.Has(a.name) {
			continue
		}
		runs := c.measureAppCase(ctx, b, a, o)
		fmt.Fprintf(out, "\n%s: %s\n", a.name, a.title)
		c.check(writeAppTable(out, runs))
	}
}

// measureAppCase starts a new cluster, and returns one result per round.
func (c *storeCluster) measureAppCase(ctx context.Context, b build, a appCase, o benchkit.Options) (runs []appRun) {
	dir, stop := c.newCluster()
	defer stop()
	cluster := c.startApp(ctx, b, a, dir)
	c.measureApp(ctx, cluster, a, 3*o.Window) // Node.js compiles its hot code
	for range o.Rounds {
		runs = append(runs, c.measureApp(ctx, cluster, a, o.Window))
	}
	c.check(cluster.verify())
	return runs
}

// appCluster is a running cluster with the entities that a case needs.
type appCluster struct {
	*counterService
	neighbors []int // their keys
}

func (c *storeCluster) startApp(ctx context.Context, b build, a appCase, dir string) appCluster {
	s := c.startDaemons(ctx, b, a.app, dir)
	if a.neighbors > 0 {
		s.path += "&timeout=1m" // a stall should show as latency, and not fail
	}
	c.connect(ctx, s)
	if a.large {
		c.callCounter(s, "Fill", 0, largeStateItems)
	}
	return appCluster{s, c.createNeighbors(s, a.neighbors)}
}

func (c *storeCluster) measureApp(ctx context.Context, cluster appCluster, a appCase, window time.Duration) appRun {
	s := cluster.counterService
	var g errgroup.Group
	measuring, finish := context.WithCancel(ctx)
	defer finish()
	for _, key := range cluster.neighbors {
		g.Go(func() (err error) {
			for err == nil && measuring.Err() == nil {
				err = s.increment(key)
			}
			return err
		})
	}
	g.Go(func() error { return c.profileNodes(ctx, a.name, s.urls, window) })
	before := cpuTimes(s.nodes)
	r := c.loadCounters(ctx, s, a.callers, a.keys, window)
	run := appRun{updateRun: r}
	if a.neighbors == 0 {
		after := cpuTimes(s.nodes)
		calls := time.Duration(max(r.updates, 1))
		run.perCall = processCPU{
			nodes: (after.nodes - before.nodes) / calls,
			apps:  (after.apps - before.apps) / calls,
			load:  (after.load - before.load) / calls,
		}
	}
	finish()
	c.check(g.Wait())
	return run
}

func (c *storeCluster) callCounter(s *counterService, method string, key, request int) string {
	reply, err := s.post(strings.Replace(s.path, "Add", method, 1), key, strconv.Itoa(request))
	c.check(err)
	return reply
}

// createNeighbors gives a large state to n keys that share the process of key 0.
func (c *storeCluster) createNeighbors(s *counterService, n int) (keys []int) {
	for key := 1; len(keys) < n; key++ {
		if c.callCounter(s, "Pid", key, 0) == c.callCounter(s, "Pid", 0, 0) {
			c.callCounter(s, "Fill", key, largeStateItems)
			keys = append(keys, key)
		}
	}
	return keys
}

// processCPU holds the CPU time of each group of processes. nodes and apps are known only on Linux.
type processCPU struct {
	nodes time.Duration
	apps  time.Duration // the descendants of the nodes
	load  time.Duration // this process
}

// cpuTimes returns the CPU time used so far. nodes holds process ids.
func cpuTimes(nodes []int) (times processCPU) {
	processes := readProcesses()
	for pid, p := range processes {
		if slices.Contains(nodes, pid) {
			times.nodes += p.cpu
		}
		for ancestor := p.parent; ancestor != 0; ancestor = processes[ancestor].parent {
			if slices.Contains(nodes, ancestor) {
				times.apps += p.cpu
			}
		}
	}
	times.load, _ = benchkit.CPUTime()
	return times
}

// processStat is what /proc/PID/stat says about a running process.
type processStat struct {
	parent int
	cpu    time.Duration
}

// readProcesses returns the running processes by their ids.
func readProcesses() map[int]processStat {
	const (
		// Positions of fields after the command's name.
		parentField = 1
		userField   = 11
		systemField = 12

		clockTick = 10 * time.Millisecond
	)
	number := func(text string) int {
		n, _ := strconv.Atoi(text)
		return n
	}
	processes := map[int]processStat{}
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		stat, _ := os.ReadFile(path)
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		if len(fields) <= systemField {
			continue // it has exited
		}
		pid := number(filepath.Base(filepath.Dir(path)))
		ticks := number(fields[userField]) + number(fields[systemField])
		processes[pid] = processStat{parent: number(fields[parentField]), cpu: time.Duration(ticks) * clockTick}
	}
	return processes
}

// writeAppTable prints the median and the range of each result over the rounds.
func writeAppTable(out io.Writer, runs []appRun) error {
	var table benchkit.RangeTable
	for _, run := range runs {
		table.Add("calls/s", run.rate)
		table.Add("p50, ms", millis(run.p50))
		table.Add("p99, ms", millis(run.p99))
		table.Add("nodes' CPU, µs", benchkit.Micros(run.perCall.nodes))
		table.Add("apps' CPU, µs", benchkit.Micros(run.perCall.apps))
		table.Add("load's CPU, µs", benchkit.Micros(run.perCall.load))
	}
	return table.Write(out)
}
