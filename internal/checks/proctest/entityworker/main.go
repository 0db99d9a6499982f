// Command entityworker is a member with counters as entities, for the process tests of entities. It
// leaves gracefully on SIGTERM. With -stored, the node named "load" keeps the counters in its
// memory, in the place of a database.
package main

import (
	"context"
	"flag"
	"os"
	"os/signal"
	"syscall"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Counter is the state of an entity.
type Counter struct{ N int }

var (
	counters = entity.New[Counter]("counter")
	bump     = entity.NewMethod[int, int](counters, "Bump")
)

// StoreRequest asks the node named "load" for a state, or to replace it.
type StoreRequest struct {
	Key     string
	State   []byte
	Version uint64
}

// StoreReply has a state, or the version of the new one.
type StoreReply struct {
	State    []byte
	Version  uint64
	Conflict bool
}

var (
	load = rpc.NewMethod[StoreRequest, StoreReply]("store.Load", rpc.Idempotent())
	save = rpc.NewMethod[StoreRequest, StoreReply]("store.Save")
)

// store is an entity.Store at another node.
type store struct{ n *node.Node }

// Load implements entity.Store.
func (s store) Load(ctx context.Context, _, key string) ([]byte, uint64, error) {
	reply, err := load.Call(ctx, s.n, &StoreRequest{Key: key}, rpc.Peer("load"))
	if err != nil {
		return nil, 0, err
	}
	return reply.State, reply.Version, nil
}

// Save implements entity.Store.
func (s store) Save(ctx context.Context, _, key string, state []byte, version uint64) (uint64, error) {
	reply, err := save.Call(ctx, s.n, &StoreRequest{Key: key, State: state, Version: version}, rpc.Peer("load"))
	switch {
	case err != nil:
		return 0, err
	case reply.Conflict:
		return 0, entity.ErrConflict
	}
	return reply.Version, nil
}

func main() {
	cfg := node.Config{Cluster: "entities", Profile: membership.Local, Logger: zerolog.New(os.Stderr).With().Timestamp().Logger()}
	var join string
	flag.StringVar(&cfg.Name, "name", "", "name of the node")
	flag.StringVar(&cfg.Bind, "bind", "", "address")
	flag.StringVar(&join, "join", "", "address of a member")
	stored := flag.Bool("stored", false, "keep the counters at the node named load")
	flag.Parse()
	if join != "" {
		cfg.Seeds = []string{join}
	}
	if err := serve(cfg, *stored); err != nil {
		cfg.Logger.Error().Err(err).Msg("ended")
		os.Exit(1)
	}
}

func serve(cfg node.Config, stored bool) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	host := entity.NewHost(n)
	if stored {
		counters.Store(host, store{n})
	}
	bump.Handle(host, func(_ *entity.Context, c *Counter, by *int) (*int, error) {
		c.N += *by
		return &c.N, nil
	})
	return n.Run(ctx)
}
