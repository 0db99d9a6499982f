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

// exchangeWithBridges returns at once if no member answers. Otherwise it runs until half of them do. It keeps pinging through
// a later silence, because the bridge's outage may be short, and the next failed probe would come too late.
func (c *Cluster) exchangeWithBridges() {
	for isBridged := false; !c.hasLeft() && c.roster.Others(c.cfg.Name) < discovery.LargeCluster; isBridged = true {
		next := time.Now().Add(c.tune.ProbeInterval / 2) // for rounds in which no ping has to time out
		neighbors := c.Neighbors()
		answers := 0
		for m := range c.pingAll(neighbors) {
			if answers++; answers == 1 && isBridged {
				c.exchangeWith(m)
			}
		}
		if answers == 0 && !isBridged || answers > 0 && 2*answers >= len(neighbors) || !pause.Sleep(c.ctx, time.Until(next)) {
			return
		}
	}
}

// exchangeWith announces a new incarnation, which replaces a refutation that the bridge could not pass on. It does not wait for
// the push/pull, which a lost segment can stall for longer than a suspicion lasts.
func (c *Cluster) exchangeWith(bridge member.Info) {
	c.announce()
	c.reportReconnect()
	c.tasks.Go(func() { c.pushPullNode(bridge) })
}

// pingAll delivers each member as soon as it answers, and closes the channel when the other pings have timed out.
func (c *Cluster) pingAll(members []member.Info) <-chan member.Info {
	answered := make(chan member.Info, len(members))
	var pings sync.WaitGroup
	for _, m := range members {
		pings.Go(func() {
			if c.Ping(m.Name) {
				answered <- m
			}
		})
	}
	c.tasks.Go(func() {
		pings.Wait()
		close(answered)
	})
	return answered
}
