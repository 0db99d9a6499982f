// Command entityworker is a member that hosts counter entities for the process tests. It leaves
// gracefully on SIGTERM. With -store, the counters are durable, and it also hosts logs and collections.
package main

import (
	"context"
	"flag"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/node/simhook"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
)

// Counter is the state of an entity.
type Counter struct{ N int }

var (
	counters = entity.New[Counter]("counter", entity.InMemory())
	bump     = entity.NewMethod[int, int](counters, "Bump")
)

func main() {
	cfg := node.Config{Cluster: "entities", Logger: zerolog.New(os.Stderr).With().Timestamp().Logger()}
	var join string
	flag.StringVar(&cfg.Name, "name", "", "name of the node")
	flag.StringVar(&cfg.Bind, "bind", "", "address")
	flag.StringVar(&join, "join", "", "addresses of members, separated by commas")
	flag.TextVar(&cfg.Profile, "profile", membership.Local, "profile of failure detection")
	flag.DurationVar(&cfg.Limits.DrainTimeout, "drain-timeout", 0, "how long a leave may take; 0: the default")
	flag.DurationVar(&cfg.Limits.ProbeTimeout, "probe-timeout", 0, "how long an owner may be unresponsive; 0: the default")
	location := flag.String("store", "", "URL of PostgreSQL, or directory of the built-in store")
	flag.BoolVar(&cfg.Rebalance, "rebalance", false, "balance by load")
	work := flag.Duration("work", 0, "how long an increment in memory occupies the process's only worker")
	skew := flag.Duration("skew", 0, "how far the wall clock is ahead; Go does not use libfaketime")
	flag.Parse()
	if *skew != 0 {
		cfg.Network = simhook.Network{Hooks: &simhook.Hooks{Skew: func() time.Duration { return *skew }}}
	}
	if *location != "" { // the test restarts members repeatedly
		cfg.Limits.Damping = -1
	}
	if join != "" {
		cfg.Seeds = strings.Split(join, ",")
	}
	if err := serve(cfg, *location, *work); err != nil {
		cfg.Logger.Error().Err(err).Msg("exiting")
		os.Exit(1)
	}
}

func serve(cfg node.Config, location string, work time.Duration) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	if location != "" {
		return serveStored(ctx, n, location)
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
