package gossip

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/membership"
)

// Limits on sweeps.
const (
	sweepThreshold   = 3  // failures since the last sweep that trigger a new one
	maxSweepMembers  = 64 // members checked in one sweep
	sweepConcurrency = 16 // members checked at once
)

// sweepState decides when to sweep: to check many members at once after several have failed.
//
// After a rack or zone outage, SWIM is slow: it probes one member per interval, fewer while its
// probes fail, and most gossip goes to dead members. The last of them could stay in the table for
// minutes.
//
// Invariant: at most one sweep runs at a time. Failures during a sweep count toward the next.
type sweepState struct {
	lost   int         // failures since the last sweep began; used only by updateLoop
	active atomic.Bool // a sweep is running
}

// sweepAfterLoss starts a sweep if enough members were lost since the last one.
func (c *Cluster) sweepAfterLoss(s *sweepState, rnd *rand.Rand) {
	if s.lost < sweepThreshold || !s.active.CompareAndSwap(false, true) {
		return
	}
	s.lost = 0
	others := c.roster.Sample(rnd, maxSweepMembers, c.cfg.Name)
	c.tasks.Go(func() {
		c.sweep(others)
		s.active.Store(false)
		c.updates.add(memberDeparted) // members may have been lost meanwhile
	})
}

// sweep suspects the members that answer neither by UDP nor by TCP. It tries both because a network
// may pass only one.
func (c *Cluster) sweep(others []membership.Member) {
	next := make(chan membership.Member)
	var wg sync.WaitGroup
	for range min(len(others), sweepConcurrency) {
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
		if _, live := c.roster.Get(m.Name); live { // not removed meanwhile
			next <- m
		}
	}
	close(next)
	wg.Wait()
}

// answers reports whether a process answers a ping or a connection.
func (c *Cluster) answers(m membership.Member) bool {
	if c.pingTwice(m) {
		return true
	}
	id, err := c.discovery.Identify(c.ctx, m.Addr)
	if err != nil || id.Boot != m.Boot {
		return false
	}
	c.addPacketLoss(m.Name)
	return true
}
