package gossip

import (
	"sync"
	"time"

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
		c.exchangeWithBridges()
	}
}

// exchangeWithBridges returns when the node needs no bridge, or has none. A short outage of the bridge must not outlast
// a suspicion. So each round announces a new incarnation, which replaces a refutation that the bridge could not pass
// on, and waits for no exchange, which may stall on a lost segment.
func (c *Cluster) exchangeWithBridges() {
	var previous string
	for {
		next := time.Now().Add(c.tune.ProbeInterval / 2)
		bridge, found := c.findBridge(previous)
		if !found {
			return
		}
		previous = bridge.Name
		c.announce()
		c.tasks.Go(func() { c.pushPullNode(bridge) })
		if !pause.Sleep(c.ctx, time.Until(next)) {
			return
		}
	}
}

// findBridge pings all members, and returns the first that answers if most do not. If none does, it keeps the previous
// bridge while that is a member: its outage may be short, and the next failed probe would come too late.
func (c *Cluster) findBridge(previous string) (bridge member.Info, found bool) {
	if c.hasLeft() || c.roster.Others(c.cfg.Name) >= discovery.LargeCluster {
		return member.Info{}, false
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
	switch {
	case len(answered) == 0:
		return c.roster.Get(previous)
	case 2*len(answered) >= len(neighbors):
		return member.Info{}, false
	}
	return <-answered, true
}
