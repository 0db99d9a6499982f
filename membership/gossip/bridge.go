package gossip

import (
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/discovery"
	"github.com/meshnode/meshnode/membership/member"
)

// maxBridgeExchanges limits this node's concurrent push/pulls with bridges. Stalled ones count against the 128 that a bridge accepts.
const maxBridgeExchanges = 4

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

// exchangeWithBridges pings all members in rounds. The first round only finds out whether the node needs a bridge, and has one.
// Later rounds continue through a silence, because the bridge's outage may be short, and the next failed probe would come too late.
func (c *Cluster) exchangeWithBridges() {
	exchanges := make(chan struct{}, maxBridgeExchanges)
	var answeredAt time.Time
	for round := 0; !c.hasLeft() && c.roster.Others(c.cfg.Name) < discovery.LargeCluster; round++ {
		next := time.Now().Add(c.tune.ProbeInterval / 2) // for rounds in which no ping has to time out
		neighbors := c.Neighbors()
		answers := 0
		for m := range c.pingAll(neighbors) {
			answeredAt = time.Now()
			if answers++; answers == 1 && round > 0 {
				c.exchangeWith(m, exchanges)
			}
		}
		needsNone := answers > 0 && 2*answers >= len(neighbors)
		lacksUDP := c.udpBlocked() && time.Since(answeredAt) > c.tune.MaxPause() // After a short outage, UDP only seems to be blocked.
		hasNone := answers == 0 && (round == 0 || lacksUDP)
		if needsNone || hasNone || !pause.Sleep(c.ctx, time.Until(next)) {
			return
		}
	}
}

// exchangeWith announces a new incarnation, which replaces a refutation that the bridge could not pass on. It does not wait for
// the push/pull, which a lost segment can stall for longer than a suspicion lasts. exchanges is a semaphore.
func (c *Cluster) exchangeWith(bridge member.Info, exchanges chan struct{}) {
	c.announceAs(refuted)
	c.silence.hear(time.Now(), c.tune.MaxPause()) // The answer may have come from an address that no member advertises.
	c.reportReconnect()
	select {
	case exchanges <- struct{}{}:
		c.tasks.Go(func() {
			c.pushPullNode(bridge)
			<-exchanges
		})
	default:
	}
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
