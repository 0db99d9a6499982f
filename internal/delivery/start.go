package delivery

import (
	"cmp"
	"time"

	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/node"
)

// Config configures Start. Its zero values are the defaults.
type Config struct {
	// Retention is how long a delivered durable call keeps its id and its reply. Default 24 h.
	Retention time.Duration
}

// Start serves the methods of package queue on n, and delivers the messages of c's store until n
// stops. Call it once, before n starts. c must work until n has stopped.
func Start(n *node.Node, c *storeclient.Client, cfg Config) {
	s := &service{store: c, retention: cmp.Or(cfg.Retention, 24*time.Hour)}
	s.register(n)
	d := newDispatcher(n, c)
	n.OnDrain(d.drain)
	n.Internal().Metrics.Add(d.stats.collect)
	n.Internal().Metrics.Add((&backlogGauges{ctx: d.ctx, store: c}).collect)
	go d.run()
}
