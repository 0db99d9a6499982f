package delivery

import (
	"time"

	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/node"
)

// Start serves the methods of package queue on n, and delivers the messages of c's store until n
// stops. Call it once, before n starts. c must work until n has stopped. A delivered message
// keeps its id and its reply for retention.
func Start(n *node.Node, c *storeclient.Client, retention time.Duration) {
	s := &service{store: c, retention: retention, policy: extension.Of(n).Policy, audit: n.Logger()}
	s.register(n)
	serveTurns(n)
	d := newDispatcher(n, c)
	n.OnDrain(d.drain)
	extension.Of(n).Metrics.Add(s.collect)
	extension.Of(n).Metrics.Add(d.stats.collect)
	extension.Of(n).Metrics.Add((&backlogGauges{ctx: d.ctx, store: c}).collect)
	go d.run()
}
