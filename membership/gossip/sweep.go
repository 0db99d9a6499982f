package membership

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
)

// Limits for the checks after many members were lost at once.
const (
	massLoss   = 3  // members lost since the last sweep that start another
	sweepMost  = 64 // members checked in one sweep
	sweepWidth = 16 // members checked at once
)

// sweeps counts the members that ended unannounced and decides when to check all others.
//
// Where a rack or a zone has failed, gossip is slow: it probes one member per second, fewer while
// its own probes fail, and most of its messages go to members that are gone. The last of them could
// stay in the table for minutes. So a node that loses several members looks at the others at once.
//
// Invariant: at most one sweep runs at a time, and lost members that it did not know of start
// another one after it.
type sweeps struct {
	lost   int         // since the last sweep began; used by updateLoop alone
	active atomic.Bool // a sweep is running
}

// sweepAfterLoss starts a sweep if enough members were lost since the last one.
func (c *Cluster) sweepAfterLoss(s *sweeps, rnd *rand.Rand) {
	if s.lost < massLoss || !s.active.CompareAndSwap(false, true) {
		return
	}
	s.lost = 0
	others := c.randomMembers(rnd, sweepMost)
	c.tasks.Go(func() {
		c.sweep(others)
		s.active.Store(false)
		c.updates.add(memberEnded) // members may have been lost meanwhile
	})
}

// sweep checks whether members answer and reports those that do not as suspects. A member answers
// if either a packet or a connection reaches it, as a network may let only one of the two through.
func (c *Cluster) sweep(others []Member) {
	next := make(chan Member)
	var wg sync.WaitGroup
	for range min(len(others), sweepWidth) {
		wg.Go(func() {
			for m := range next {
				if c.answers(m) || c.ctx.Err() != nil {
					continue
				}
				c.Suspect(m.Name, m.Boot)
			}
		})
	}
	for _, m := range others {
		if _, live := c.roster.get(m.Name); live { // not removed meanwhile
			next <- m
		}
	}
	close(next)
	wg.Wait()
}

// answers reports whether a process answers a ping or a connection.
func (c *Cluster) answers(m Member) bool {
	if c.pingTwice(m) {
		return true
	}
	id, err := c.identify(c.ctx, m.Addr)
	if err != nil || id.Boot != m.Boot {
		return false
	}
	c.addPacketLoss(m.Name)
	return true
}
