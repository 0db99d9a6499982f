package gossip

import (
	"sync"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/discovery"
	"github.com/meshnode/meshnode/membership/member"
)

// bridgeLoop keeps this node a member while it reaches only a few others. Indirect probes and gossip pick members at random,
// and mostly miss those bridges. So after a failed probe, the node finds them, and exchanges suspicions and refutations
// with one of them until it reaches half of the members again.
func (c *Cluster) bridgeLoop() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.probeFailed:
		}
		for c.exchangeWithBridge() && pause.Sleep(c.ctx, c.tune.ProbeInterval/2) {
		}
	}
}

// exchangeWithBridge returns false if the node needs no bridge, or has none.
func (c *Cluster) exchangeWithBridge() bool {
	if c.hasLeft() || c.roster.Others(c.cfg.Name) >= discovery.LargeCluster {
		return false
	}
	neighbors := c.Neighbors()
	answered := make(chan member.Info, len(neighbors))
	var pings sync.WaitGroup
	for _, m := range neighbors {
		pings.Go(func() {
			if c.Ping(m.Name) {
				answered <- m
			}
		})
	}
	pings.Wait()
	if len(answered) == 0 || 2*len(answered) >= len(neighbors) {
		return false
	}
	c.pushPullNode(<-answered)
	return true
}
