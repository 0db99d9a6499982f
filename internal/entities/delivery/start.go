package delivery

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/base/membudget"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/node"
)

// Config configures Start.
type Config struct {
	// Store must work until the node has stopped.
	Store *storeclient.Client
	// Retention is how long a delivered message keeps its id and its reply.
	Retention time.Duration
	Catalog   *entityrpc.Catalog
	Policy    *policy.Enforcer
	Metrics   *metrics.Registry
	// Memory counts the claimed messages.
	Memory *membudget.Account
}

// Start serves the methods of package queue on n, and delivers the store's messages until n stops.
// ctx is done when n closes. Call Start once, before n starts.
func Start(ctx context.Context, n *node.Node, cfg Config) {
	s := &service{store: cfg.Store, retention: cfg.Retention, policy: cfg.Policy, audit: n.Logger()}
	s.register(n)
	serveTurns(n)
	d := newDispatcher(ctx, n, cfg)
	n.OnDrain(d.drain)
	cfg.Metrics.Add(s.collect)
	cfg.Metrics.Add(d.stats.collect)
	cfg.Metrics.Add((&backlogGauges{ctx: ctx, store: cfg.Store}).collect)
	go d.run()
}
