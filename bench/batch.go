//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/rpc"
)

const (
	batchServers = 4 // beside the process that calls
	batchKeys    = 100
	batchCallers = 16
)

func batchCommand() *cobra.Command {
	return benchkit.Comparison{
		Name:        "batch",
		Summary:     "Requests of 100 keys among five processes, as one batch and as concurrent calls; then a kill -9",
		Rounds:      5,
		Window:      time.Second,
		QuickWindow: 200 * time.Millisecond,
		Run: func(ctx context.Context, o benchkit.Options, stdout, _ io.Writer) error {
			stop, err := startProfile(o.Profile, "batch")
			if err != nil {
				return err
			}
			defer stop()
			return measureBatches(ctx, o, stdout)
		},
	}.Command()
}

func measureBatches(ctx context.Context, o benchkit.Options, stdout io.Writer) error {
	var seeds []string
	var last *childServer
	for i := range batchServers {
		server, err := meshTypedService.spawn(ctx, setup{Name: fmt.Sprint("n", i), Seeds: seeds})
		if err != nil {
			return err
		}
		defer server.stop()
		seeds = append(seeds, server.addr)
		last = server
	}
	n, err := startNode(ctx, setup{}, "caller", seeds...)
	if err != nil {
		return err
	}
	defer n.Close()

	var table benchkit.RangeTable
	for range o.Rounds {
		single, errSingle := itemsPerSecond(ctx, n, o.Window, sendAsCalls)
		batched, errBatched := itemsPerSecond(ctx, n, o.Window, sendAsBatch)
		if err := errors.Join(errSingle, errBatched); err != nil {
			return err
		}
		table.Add("single calls, items/s", single)
		table.Add("batches, items/s", batched)
		table.Add("batches over single calls", batched/single)
	}
	time.AfterFunc(o.Window/4, func() { _ = last.process.Kill() })
	afterKill, err := itemsPerSecond(ctx, n, o.Window, sendAsBatch)
	if err != nil {
		return fmt.Errorf("after kill -9: %w", err)
	}
	table.Add("batches through a kill -9, without a failure, items/s", afterKill)
	return table.Write(stdout)
}

func sendAsBatch(ctx context.Context, c rpc.Caller, checks []check) error {
	for _, r := range checkAll.Call(ctx, c, checks) {
		if r.Err != nil {
			return r.Err
		}
	}
	return nil
}

func sendAsCalls(ctx context.Context, c rpc.Caller, checks []check) error {
	errs := make([]error, len(checks))
	var calls sync.WaitGroup
	for i := range checks {
		calls.Go(func() { _, errs[i] = checkOne.Call(ctx, c, &checks[i], rpc.Key(checks[i].Key)) })
	}
	calls.Wait()
	return errors.Join(errs...)
}

func itemsPerSecond(ctx context.Context, c rpc.Caller, window time.Duration, send func(context.Context, rpc.Caller, []check) error) (float64, error) {
	var items atomic.Int64
	errs := make([]error, batchCallers)
	began := time.Now()
	var callers sync.WaitGroup
	for caller := range batchCallers {
		checks := make([]check, batchKeys)
		for i := range checks {
			checks[i] = check{Key: fmt.Sprint("account-", caller, "-", i), Hits: 1, Limit: 100}
		}
		callers.Go(func() {
			for errs[caller] == nil && time.Since(began) < window {
				errs[caller] = send(ctx, c, checks)
				items.Add(batchKeys)
			}
		})
	}
	callers.Wait()
	return float64(items.Load()) / time.Since(began).Seconds(), errors.Join(errs...)
}
