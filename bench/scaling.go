//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/sim"
)

// The workloads of "bench scaling". Each makes keyed calls.
const (
	plainWorkload   = "calls"
	handoffWorkload = "handoff" // the called service has a handoff
	shardWorkload   = "shard"   // all members also run a shard group, with a majority as its quorum
)

func scalingCommand() *cobra.Command {
	var sizes []int
	workloads := benchkit.SelectAll(plainWorkload, handoffWorkload, shardWorkload)
	cmd := benchkit.Comparison{
		Name:        "scaling",
		Summary:     "Traffic, convergence and calls in large simulated clusters; all times are virtual",
		Rounds:      3,
		Window:      10 * time.Second,
		QuickWindow: time.Second,
		NoProfile:   true,
		Run: func(ctx context.Context, o benchkit.Options, stdout, stderr io.Writer) error {
			defer debug.SetGCPercent(debug.SetGCPercent(200))
			for _, members := range sizes {
				if err := benchkit.CheckRange("--members", members, 5, 1000); err != nil {
					return err
				}
			}
			for _, members := range sizes {
				for _, workload := range workloads.Names {
					if err := measureScaling(ctx, o, members, workload, stdout, stderr); err != nil {
						return fmt.Errorf("%d members, %s: %w", members, workload, err)
					}
				}
			}
			return nil
		},
	}.Command()
	cmd.Flags().IntSliceVar(&sizes, "members", []int{10, 100, 300}, "the sizes of the cluster")
	benchkit.SetQuickDefault(cmd, "members", 10)
	workloads.AddFlag(cmd, "workloads", "what the members run")
	return cmd
}

// measureScaling simulates one cluster for each round, whose number is the seed, and prints the ranges.
func measureScaling(ctx context.Context, o benchkit.Options, members int, workload string, stdout, stderr io.Writer) error {
	var table benchkit.RangeTable
	for round := range o.Rounds {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		fmt.Fprintf(stderr, "%d members, %s: round %d of %d\n", members, workload, round+1, o.Rounds)
		r := &scalingRun{load: newScalingLoad(workload, members), window: o.Window, table: &table}
		cfg := sim.Config{Nodes: members, Seed: uint64(round + 1), Setup: r.load.serve}
		var runErr error
		if err := sim.Run(cfg, nil, func() { runErr = r.run(cfg, ctx.Err) }); err != nil || runErr != nil {
			return errors.Join(err, runErr)
		}
	}
	fmt.Fprintf(stdout, "\n%d members, %s\n", members, workload)
	return table.Write(stdout)
}

// scalingRun is one simulated cluster. Its methods run in virtual time.
type scalingRun struct {
	cluster *sim.Cluster
	load    *scalingLoad
	window  time.Duration
	table   *benchkit.RangeTable
}

// run measures the start, the idle cluster, and then each change of the members under load. It polls interrupted, because a
// simulation cannot wait for a context from outside.
func (r *scalingRun) run(cfg sim.Config, interrupted func() error) (err error) {
	const settleTime = 30 * time.Second // for the gossip about the start to end
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	if r.cluster, err = sim.New(cfg); err != nil {
		return err
	}
	defer r.cluster.Close()
	if err := r.cluster.Start(ctx); err != nil {
		return err
	}
	if _, err := r.cluster.WaitConverged(ctx); err != nil {
		return err
	}
	r.table.Add("start: all agree, s", r.cluster.Now().Seconds())

	time.Sleep(settleTime)
	before := r.sentBytes()
	time.Sleep(r.window)
	r.table.Add("idle: sent per node, B/s", float64(r.sentBytes()-before)/float64(cfg.Nodes)/r.window.Seconds())

	victim := cfg.Nodes - 1
	for _, change := range []struct {
		name       string
		apply      func() error
		losesState bool
	}{
		{name: "steady", apply: func() error { time.Sleep(r.window); return nil }},
		{name: "leave", apply: func() error { return r.cluster.Stop(victim) }},
		{name: "join", apply: func() error { return r.cluster.Restart(victim) }},
		{name: "crash", apply: func() error { r.cluster.Crash(victim); return nil }, losesState: true},
	} {
		if err := interrupted(); err != nil {
			return err
		}
		if err := r.measure(ctx, change.name, change.apply); err != nil {
			return fmt.Errorf("%s: %w", change.name, err)
		}
		if !change.losesState {
			if err := r.load.verify(ctx, r.cluster.Node(0)); err != nil {
				return fmt.Errorf("%s: %w", change.name, err)
			}
		}
	}
	return nil
}

// measure makes calls from all members but the last, from a change until the members agree and all shard keys run.
func (r *scalingRun) measure(ctx context.Context, name string, change func() error) error {
	stop := r.load.startCalls(ctx, r.cluster, r.cluster.Len()-1)
	began := time.Now()
	err := change()
	if err == nil {
		_, err = r.cluster.WaitConverged(ctx)
	}
	agreed := time.Since(began)
	if err == nil {
		err = r.load.awaitShardKeys(ctx)
	}
	ranAgain := time.Since(began)
	calls := stop()

	if name != "steady" {
		r.table.Add(name+": all agree, s", agreed.Seconds())
		if r.load.workload == shardWorkload {
			r.table.Add(name+": all shard keys run, s", ranAgain.Seconds())
		}
	}
	r.table.Add(name+": slowest call, ms", calls.slowest.Seconds()*1000)
	r.table.Add(name+": calls", float64(calls.total))
	r.table.Add(name+": failed calls", float64(calls.failed))
	return err
}

func (r *scalingRun) sentBytes() (total uint64) {
	for i := range r.cluster.Len() {
		t := r.cluster.Member(i).Traffic()
		total += t.PacketBytes + t.GossipBytes + t.MeshBytes
	}
	return total
}
