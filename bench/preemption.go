//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// slowWork is how long the slow work occupies its process's only core. It exceeds the time that a takeover needs.
	slowWork = 150 * time.Millisecond
	// headStart lets the slow work begin before the quick call is sent or answered.
	headStart = 2 * time.Millisecond
	// warmUp is the time before each trial, in which only the background calls run.
	warmUp = 200 * time.Millisecond
)

// work is what a handler does before it replies with its node's name.
type work struct {
	Compute time.Duration // without a system call or a yield
	Block   time.Duration // in a system call
	Sleep   time.Duration // on a timer
}

var doWork = rpc.NewMethod[work, string]("bench.Work", rpc.Idempotent())

func (w work) do() {
	for began := time.Now(); time.Since(began) < w.Compute; {
	}
	if w.Block > 0 {
		_, _ = unix.Poll(nil, int(w.Block.Milliseconds()))
	}
	time.Sleep(w.Sleep)
}

func serveWork(n *node.Node) {
	doWork.Handle(n, func(_ context.Context, w *work) (*string, error) {
		w.do()
		return new(n.Name()), nil
	})
}

func preemptionCommand() *cobra.Command {
	return benchkit.Comparison{
		Name:        "preemption",
		Summary:     "The wait of a quick call while other code occupies the only core of a node or a client",
		Window:      5 * time.Second,
		QuickWindow: 200 * time.Millisecond,
		NoProfile:   true,
		Run: func(ctx context.Context, o benchkit.Options, stdout, stderr io.Writer) error {
			return measurePreemption(ctx, o.Window, stdout, stderr)
		},
	}.Command()
}

// preemptionCase is slow work in a node or in the client, beside a steady rate of other calls.
type preemptionCase struct {
	name     string
	slow     work
	inClient bool
	gap      time.Duration // between the background calls
}

func preemptionCases() (cases []preemptionCase) {
	for _, gap := range []time.Duration{50 * time.Millisecond, 2 * time.Millisecond} {
		cases = append(cases,
			preemptionCase{"a handler computes", work{Compute: slowWork}, false, gap},
			preemptionCase{"a handler blocks", work{Block: slowWork}, false, gap},
			preemptionCase{"the client computes", work{Compute: slowWork}, true, gap},
			preemptionCase{"the client blocks", work{Block: slowWork}, true, gap},
		)
	}
	return cases
}

// measurePreemption starts two servers, so that one can take over the other's key.
func measurePreemption(ctx context.Context, window time.Duration, stdout, stderr io.Writer) error {
	defer setup{OneCore: true}.tuneRuntime()()
	var seeds []string
	for _, name := range []string{"n0", "n1"} {
		server, err := meshTypedService.spawn(ctx, setup{Name: name, Seeds: seeds, OneCore: true})
		if err != nil {
			return err
		}
		defer server.stop()
		seeds = append(seeds, server.addr)
	}
	c, err := client.Dial(ctx, seeds[1], client.Config{})
	if err != nil {
		return err
	}
	defer c.Close()
	var table benchkit.RangeTable
	for _, pc := range preemptionCases() {
		name := fmt.Sprintf("%s, %d calls/s", pc.name, time.Second/pc.gap)
		fmt.Fprintln(stderr, name)
		takeovers := 0.0
		for began := time.Now(); time.Since(began) < window; {
			wait, tookOver, err := pc.trial(ctx, c)
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			table.Add(name+": wait, ms", wait.Seconds()*1000)
			if tookOver {
				takeovers++
			}
		}
		table.Add(name+": takeovers", takeovers)
	}
	return table.Write(stdout)
}

// trial returns how much longer a quick call takes beside the slow work, and whether another node has served a call.
// The background calls end before the slow work starts, so that their timers do not wake the runtime.
func (pc preemptionCase) trial(ctx context.Context, c rpc.Caller) (wait time.Duration, tookOver bool, err error) {
	call := func(w work) (string, error) {
		name, err := doWork.Call(ctx, c, &w, rpc.Key("key"))
		if err != nil {
			return "", err
		}
		return *name, nil
	}
	var owner string
	for began := time.Now(); time.Since(began) < warmUp && err == nil; {
		time.Sleep(pc.gap)
		owner, err = call(work{})
	}
	first, quick := pc.slow, work{}
	if pc.inClient { // A reply, and not a timer, starts the slow work. The quick call's reply arrives during it.
		first, quick = work{Sleep: headStart}, work{Sleep: 2 * headStart}
	}
	var firstBy string
	var firstErr error
	var running sync.WaitGroup
	running.Go(func() {
		firstBy, firstErr = call(first)
		if pc.inClient {
			pc.slow.do()
		}
	})
	if !pc.inClient {
		time.Sleep(headStart)
	}
	began := time.Now()
	quickBy, quickErr := call(quick)
	wait = time.Since(began) - quick.Sleep
	running.Wait()
	return wait, firstBy != owner || quickBy != owner, errors.Join(err, firstErr, quickErr)
}
