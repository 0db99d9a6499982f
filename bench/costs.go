//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// costRow compares the CPU time of some work on the mesh with that of a baseline.
type costRow struct {
	name     string  // for the flag --rows
	title    string  // names the work and the baseline
	target   float64 // the highest ratio that is good enough; 0 if there is none
	mesh     costFunc
	baseline costFunc
}

// costFunc returns the CPU time of all processes per unit of work, in seconds.
type costFunc func(ctx context.Context, lab *lab) (float64, error)

func costsCommand() *cobra.Command {
	rows := costRows()
	selected := benchkit.SelectAll(benchkit.NamesOf(rows, func(r costRow) string { return r.name })...)
	cmd := benchkit.Comparison{
		Name: "costs", Summary: "The CPU time of each feature, versus a baseline in the same round; needs Linux and haproxy",
		Rounds: 5, Window: time.Second, QuickWindow: 100 * time.Millisecond,
		Run: func(ctx context.Context, o benchkit.Options, stdout, stderr io.Writer) error {
			picked, err := benchkit.Pick(rows, selected.Names, func(r costRow) string { return r.name })
			if err != nil {
				return err
			}
			return measureCosts(ctx, o, picked, stdout, stderr)
		},
	}.Command()
	selected.AddFlag(cmd, "rows", "the rows to measure")
	return cmd
}

func measureCosts(ctx context.Context, o benchkit.Options, rows []costRow, stdout, progress io.Writer) error {
	defer tuned.tuneRuntime()()
	stop, err := startProfile(o.Profile, "costs")
	if err != nil {
		return err
	}
	defer stop()
	var table benchkit.RangeTable
	for _, row := range rows {
		if err := row.measure(ctx, o, &table, progress); err != nil {
			return fmt.Errorf("%s: %w", row.name, err)
		}
	}
	return table.Write(stdout)
}

// measure adds the ratio of each round to the table. The two sides take turns at going first.
func (r costRow) measure(ctx context.Context, o benchkit.Options, table *benchkit.RangeTable, progress io.Writer) error {
	lab := &lab{Options: o}
	defer lab.close()
	title := r.title
	if r.target > 0 {
		title += fmt.Sprintf(" (target %.1f)", r.target)
	}
	for round := range o.Rounds {
		var costs [2]float64
		for i := range costs {
			side := (i + round) % 2
			var err error
			if costs[side], err = []costFunc{r.mesh, r.baseline}[side](ctx, lab); err != nil {
				return err
			}
		}
		fmt.Fprintf(progress, "%s, round %d: %.4g µs, and %.4g µs for the baseline\n", r.name, round+1, costs[0]*1e6, costs[1]*1e6)
		table.Add(title, costs[0]/costs[1])
	}
	return nil
}

// operation does the ith piece of a caller's work, and returns how many units that was.
type operation func(ctx context.Context, i int) (units int, err error)

// cost runs op in a closed loop, after a warm-up. It counts the CPU time of this process, and of the given ones.
func (l *lab) cost(ctx context.Context, callers int, pids []int, op operation) (float64, error) {
	if _, err := repeat(ctx, callers, l.Window/4, op); err != nil {
		return 0, err
	}
	before, errBefore := cpuSeconds(pids)
	units, err := repeat(ctx, callers, l.Window, op)
	after, errAfter := cpuSeconds(pids)
	return (after - before) / float64(units), errors.Join(errBefore, err, errAfter)
}

// repeat runs op at least once in each caller, and until the window has elapsed. It returns the sum of the units.
func repeat(ctx context.Context, callers int, window time.Duration, op operation) (int64, error) {
	var isOver atomic.Bool
	defer time.AfterFunc(window, func() { isOver.Store(true) }).Stop()
	var total atomic.Int64
	var failure atomic.Pointer[error]
	var running sync.WaitGroup
	uncancelable := context.WithoutCancel(ctx) // as most benchmarks pass context.Background
	for caller := range callers {
		running.Go(func() {
			sum := 0
			for i := caller; i == caller || !isOver.Load(); i++ {
				units, err := op(uncancelable, i)
				if err != nil {
					failure.Store(&err)
					isOver.Store(true)
				}
				sum += units
			}
			total.Add(int64(sum))
		})
	}
	running.Wait()
	if err := failure.Load(); err != nil {
		return 0, *err
	}
	return total.Load(), ctx.Err()
}

// cpuSeconds returns the CPU time so far of this process and the given ones.
func cpuSeconds(pids []int) (float64, error) {
	const (
		ticksPerSecond = 100
		userTimeField  = 11 // counted from the field after the command's name; the system time follows it
	)
	own, _ := benchkit.CPUTime()
	total := own.Seconds()
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return 0, err
		}
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		for _, field := range fields[userTimeField : userTimeField+2] {
			ticks, err := strconv.ParseFloat(field, 64)
			if err != nil {
				return 0, err
			}
			total += ticks / ticksPerSecond
		}
	}
	return total, nil
}
