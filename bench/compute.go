//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	overloadFactor = 4
	// burstShare is the part of its timeout that a burst needs at the server's capacity.
	burstShare = 0.85
	// bystanderGap is the time between the cheap calls, and between those that only wait.
	bystanderGap = 10 * time.Millisecond
)

// computeBench overloads plain methods that compute, and have no Concurrency.
type computeBench struct {
	handlers []time.Duration
	methods  []int
	timeout  time.Duration
	allCores bool
}

func computeCommand() *cobra.Command {
	b := new(computeBench)
	cmd := benchkit.Comparison{
		Name: "compute", Summary: "The goodput of a node whose handlers compute, at four times its capacity and in a burst",
		Rounds: 3, Window: 5 * time.Second, QuickWindow: 200 * time.Millisecond, Run: b.run,
	}.Command()
	cmd.Flags().DurationSliceVar(&b.handlers, "handlers", []time.Duration{200 * time.Microsecond, 2 * time.Millisecond, 20 * time.Millisecond}, "the CPU time of a call")
	benchkit.SetQuickDefault(cmd, "handlers", 2*time.Millisecond)
	cmd.Flags().IntSliceVar(&b.methods, "methods", []int{1, len(computeMethods)}, "over how many methods the calls are spread")
	cmd.Flags().DurationVar(&b.timeout, "timeout", time.Second, "the timeout of each call")
	cmd.Flags().BoolVar(&b.allCores, "all-cores", false, "give the server all processors instead of one")
	return cmd
}

func (b *computeBench) run(ctx context.Context, o benchkit.Options, stdout, _ io.Writer) error {
	stop, err := startProfile(o.Profile, "compute")
	if err != nil {
		return err
	}
	defer stop()
	var table benchkit.RangeTable
	for range o.Rounds {
		for _, handler := range b.handlers {
			for _, methods := range b.methods {
				if err := benchkit.CheckRange("--methods", methods, 1, len(computeMethods)); err != nil {
					return err
				}
				if err := b.measure(ctx, o.Window, handler, methods, &table); err != nil {
					return fmt.Errorf("%v in %d methods: %w", handler, methods, err)
				}
			}
		}
	}
	return table.Write(stdout)
}

func (b *computeBench) measure(ctx context.Context, window, handler time.Duration, methods int, table *benchkit.RangeTable) error {
	server, err := meshTypedService.spawn(ctx, setup{OneCore: !b.allCores})
	if err != nil {
		return err
	}
	defer server.stop()
	n, err := startNode(ctx, setup{}, "client", server.addr)
	if err != nil {
		return err
	}
	defer n.Close()
	rounds := roundsFor(handler)
	compute := func(ctx context.Context, i int) (int, error) {
		_, err := computeMethods[i%methods].Call(ctx, n, &rounds, rpc.Key(keyOf(i)), rpc.Timeout(b.timeout))
		return 1, err
	}
	began := time.Now()
	calls, err := repeat(ctx, forLarge, window/4, compute)
	if err != nil {
		return err
	}
	capacity := float64(calls) / time.Since(began).Seconds()
	prefix := fmt.Sprintf("%v in %d methods: ", handler, methods)

	burst := int(burstShare * capacity * b.timeout.Seconds())
	succeeded, _ := repeat(ctx, burst, 0, func(ctx context.Context, i int) (int, error) { return countSuccess(compute(ctx, i)), nil })
	table.Add(prefix+"% of a burst served", 100*float64(succeeded)/float64(burst))

	warm := 2 * b.timeout // The queue has to fill first.
	var bystanders sync.WaitGroup
	var cheap, waiting float64
	bystanders.Go(func() { cheap = bystanderShare(ctx, n, work{}, warm+window) })
	bystanders.Go(func() { waiting = bystanderShare(ctx, n, work{Sleep: b.timeout / 4}, warm+window) })
	goodput := offer(ctx, overloadFactor*capacity, warm, window, compute)
	bystanders.Wait()
	table.Add(prefix+"goodput, % of the capacity", 100*goodput/capacity)
	table.Add(prefix+"% of cheap calls served", 100*cheap)
	table.Add(prefix+"% of waiting calls served", 100*waiting)
	if n.Stats()["suspicions"] > 0 || len(n.Members().Members) < 2 {
		return errors.New("the server was suspected")
	}
	return nil
}

func countSuccess(units int, err error) int {
	if err != nil {
		return 0
	}
	return units
}

// bystanderShare returns the share of calls to another method that succeed.
func bystanderShare(ctx context.Context, n *node.Node, w work, window time.Duration) float64 {
	var sent, failed atomic.Int64
	offer(ctx, float64(time.Second/bystanderGap), 0, window, func(ctx context.Context, i int) (int, error) {
		sent.Add(1)
		_, err := doWork.Call(ctx, n, &w, rpc.Key(keyOf(i)), rpc.Timeout(max(time.Second, 4*w.Sleep)))
		if err != nil {
			failed.Add(1)
		}
		return 1, err
	})
	return 1 - float64(failed.Load())/float64(sent.Load())
}

// offer starts op at a fixed rate, and returns the successes per second in the window that follows warm.
func offer(ctx context.Context, perSecond float64, warm, window time.Duration, op operation) float64 {
	var succeeded atomic.Int64
	var calls sync.WaitGroup
	began := time.Now()
	for i := 0; time.Since(began) < warm+window && ctx.Err() == nil; time.Sleep(time.Millisecond) {
		for due := int(time.Since(began).Seconds() * perSecond); i < due; i++ {
			index := i
			calls.Go(func() {
				_, err := op(ctx, index)
				if at := time.Since(began); err == nil && at >= warm && at < warm+window {
					succeeded.Add(1)
				}
			})
		}
	}
	calls.Wait()
	return float64(succeeded.Load()) / window.Seconds()
}

// roundsFor returns the argument for which computeMethods take that much CPU time.
func roundsFor(d time.Duration) int {
	const sample = 20_000_000
	began := time.Now()
	runtime.KeepAlive(churn(sample))
	return int(sample * d.Seconds() / time.Since(began).Seconds())
}
