// Command entityworker is a member that hosts counter entities for the process tests. It leaves
// gracefully on SIGTERM. With -store, the counters are durable, and it also hosts logs. With -data,
// the counters use package entity/durable.
package main

import (
	"context"
	"flag"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/durable"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/outbox"
)

// Counter is the state of an entity.
type Counter struct{ N int }

var (
	counters = entity.New[Counter]("counter")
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
	url := flag.String("store", "", "URL of the PostgreSQL database")
	data := flag.String("data", "", "keep the counters on the disk, in a subdirectory of this one")
	flag.Parse()
	if *data != "" || *url != "" { // the test restarts members repeatedly
		cfg.Limits.Damping = -1
	}
	if join != "" {
		cfg.Seeds = strings.Split(join, ",")
	}
	if err := serve(cfg, *url, *data); err != nil {
		cfg.Logger.Error().Err(err).Msg("exiting")
		os.Exit(1)
	}
}

func serve(cfg node.Config, url, data string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	if data != "" {
		return serveDurable(ctx, n, filepath.Join(data, cfg.Name))
	}
	if url != "" {
		return serveStored(ctx, n, url)
	}
	bump.Handle(entity.NewHost(n), add)
	return n.Run(ctx)
}

func add(_ *entity.Context, c *Counter, by *int) (*int, error) {
	c.N += *by
	return &c.N, nil
}

func serveDurable(ctx context.Context, n *node.Node, dir string) error {
	box, err := outbox.Open(dir, outbox.Config{Logger: n.Logger()})
	if err != nil {
		return err
	}
	defer box.Close()
	durable.Handle(box, n, bump, func(_ *durable.Context, c *Counter, by *int) (*int, error) {
		c.N += *by
		return &c.N, nil
	})
	if err := box.Start(n); err != nil {
		return err
	}
	return n.Run(ctx)
}
