//go:build process && linux

// Command entityworker is a member that hosts counter entities for the process tests. It leaves
// gracefully on SIGTERM. With -store, the counters are durable, and it also hosts logs and collections.
package main

import (
	"context"
	"flag"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture/workerflags"
)

// Counter is the state of an entity.
type Counter struct{ N int }

var (
	counters = entity.New[Counter]("counter", entity.InMemory())
	bump     = entity.NewMethod[int, int](counters, "Bump")
)

func main() {
	f := workerflags.Add(flag.CommandLine)
	cfg := &f.Node
	flag.BoolVar(&cfg.Rebalance, "rebalance", false, "balance by load")
	work := flag.Duration("work", 0, "how long an increment in memory occupies the process's only worker")
	skew := flag.Duration("skew", 0, "how far the wall clock is ahead; Go does not use libfaketime")
	flag.Parse()
	if *skew != 0 {
		cfg.Network = simhook.Network{Hooks: &simhook.Hooks{Skew: func() time.Duration { return *skew }}}
	}
	if err := serve(f, *work); err != nil {
		cfg.Logger.Error().Err(err).Msg("exiting")
		os.Exit(1)
	}
}

func serve(f *workerflags.Flags, work time.Duration) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	n, err := node.New(f.Node)
	if err != nil {
		return err
	}
	if f.Store != "" {
		return serveStored(ctx, n, f)
	}
	worker := make(chan struct{}, 1)
	bump.Handle(entity.NewHost(n), func(ctx *entity.Context, c *Counter, by *int) (*int, error) {
		if work > 0 && *by != 0 {
			worker <- struct{}{}
			time.Sleep(work)
			<-worker
		}
		return add(ctx, c, by)
	})
	return n.Run(ctx)
}

func add(_ *entity.Context, c *Counter, by *int) (*int, error) {
	c.N += *by
	return &c.N, nil
}
