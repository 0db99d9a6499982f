package gossip

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

// suspicionBacklog is the queue size of suspectLoop. Excess suspicions are dropped; probes detect
// the failure anyway.
const suspicionBacklog = 64

// suspicionFanout is how many members are sent a suspicion directly.
const suspicionFanout = 3

// suspicion is one that this node has raised.
type suspicion struct {
	process member.Identity
	// isReported means that it comes from Suspect, so that memberlist does not know it yet.
	isReported bool
}

// Suspect reports that the process with this name and boot id is unresponsive, so that suspicion
// starts now instead of at the next failed probe. The process can refute it as usual. A report from
// a second node confirms the suspicion and shortens its timeout.
//
// Suspect never blocks. It ignores this node, processes that are not live members, and repeated
// calls for the same process within a probe interval.
func (c *Cluster) Suspect(name string, boot uint64) {
	if name != c.cfg.Name {
		c.queueSuspicion(suspicion{process: member.Identity{Name: name, Boot: boot}, isReported: true})
	}
}

func (c *Cluster) queueSuspicion(s suspicion) {
	select {
	case c.suspicions <- s:
	default:
	}
}

// suspectLoop spreads the reported suspicions, and resends all suspicions and alive messages of this node.
func (c *Cluster) suspectLoop() {
	reported := make(map[member.Identity]time.Time)
	random := c.random(forSuspicions)
	resends := resender{c: c, pending: map[string]swim.Node{}, random: random}
	for {
		select {
		case s := <-c.suspicions:
			now := time.Now()
			maps.DeleteFunc(reported, func(_ member.Identity, at time.Time) bool { return now.Sub(at) >= c.tune.ProbeInterval })
			if _, again := reported[s.process]; again && s.isReported || !c.isLive(s.process) {
				continue
			}
			suspect, states, ok := c.list.Lookup(s.process.Name, s.process.Boot)
			if !ok {
				continue
			}
			if s.isReported {
				reported[s.process] = now
				c.gossipSuspicion(suspect, states, random)
			}
			resends.add(suspect)
		case <-c.hasNewAlive:
			resends.addAlive()
		case <-resends.due:
			resends.send()
		case <-c.ctx.Done():
			return
		}
	}
}

func (c *Cluster) isLive(process member.Identity) bool {
	m, ok := c.roster.Get(process.Name)
	return ok && m.Boot == process.Boot
}

// gossipSuspicion makes memberlist suspect a member, and also sends the suspicion directly to a few random
// healthy members. memberlist forwards only the latest message about each member, so when all nodes
// suspect a silent host at once, gossip alone would lose most confirmations.
func (c *Cluster) gossipSuspicion(suspect swim.Node, states []swim.Node, random *rand.Rand) {
	c.list.InjectSuspect(suspect)
	c.log.Info().Str("member", suspect.Name).Msg("suspecting an unresponsive member")
	others := slices.DeleteFunc(states, func(n swim.Node) bool {
		return n.Health != member.HealthAlive || n.Name == c.cfg.Name || n.Name == suspect.Name
	})
	random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	for _, other := range others[:min(len(others), suspicionFanout)] {
		c.list.SendSuspect(suspect, other.Addr)
	}
}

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

// sweep suspects those of others that answer neither by UDP nor by TCP. It tries both because a
// network may pass only one.
func (c *Cluster) sweep(others []member.Info) {
	next := make(chan member.Info)
	var wg sync.WaitGroup
	for range min(len(others), sweepConcurrency) {
		wg.Go(func() {
			for m := range next {
				if !c.answers(m) && c.ctx.Err() == nil {
					c.Suspect(m.Name, m.Boot)
				}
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

// answers reports whether m answers a UDP ping or, failing that, by TCP; then it marks m TCP-only.
func (c *Cluster) answers(m member.Info) bool {
	if c.pingTwice(m) {
		return true
	}
	id, err := c.discovery.Identify(c.ctx, m.Addr)
	if err != nil || id.Boot != m.Boot {
		return false
	}
	c.addTCPOnly(m.Name)
	return true
}
