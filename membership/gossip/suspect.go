package gossip

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/internal/swim"
)

// suspicionBacklog is the queue size of suspectLoop. Excess suspicions are dropped; probes detect
// the failure anyway.
const suspicionBacklog = 64

// suspicionFanout is how many members are sent a suspicion directly.
const suspicionFanout = 3

// suspicion identifies a process that was reported with Suspect.
type suspicion struct {
	name string
	boot uint64
}

// Suspect reports that the process with this name and boot id is unresponsive, so that suspicion
// starts now instead of at the next failed probe. The process can refute it as usual. A report from
// a second node confirms the suspicion and shortens its timeout.
//
// Suspect never blocks. It ignores this node, processes that are not live members, and repeated
// calls for the same process within a probe interval.
func (c *Cluster) Suspect(name string, boot uint64) {
	select {
	case c.suspicions <- suspicion{name, boot}:
	default:
	}
}

// suspectLoop filters the calls of Suspect and passes the rest to memberlist.
func (c *Cluster) suspectLoop() {
	reported := make(map[suspicion]time.Time)
	random := c.random(forSuspicions)
	for {
		select {
		case s := <-c.suspicions:
			now := time.Now()
			for old, at := range reported {
				if now.Sub(at) >= c.tune.ProbeInterval {
					delete(reported, old)
				}
			}
			m, live := c.roster.Get(s.name)
			if _, again := reported[s]; again || !live || m.Boot != s.boot || s.name == c.cfg.Name {
				continue
			}
			reported[s] = now
			c.gossipSuspicion(m, random)
		case <-c.ctx.Done():
			return
		}
	}
}

// gossipSuspicion makes memberlist suspect m, and also sends the suspicion directly to a few random
// healthy members. memberlist forwards only the latest message about each member, so when all nodes
// suspect a silent host at once, gossip alone would lose most confirmations.
func (c *Cluster) gossipSuspicion(m membership.Member, random *rand.Rand) {
	suspect, states, ok := c.list.Lookup(m.Name, m.Boot)
	if !ok {
		return
	}
	c.list.InjectSuspect(suspect)
	c.log.Info().Str("member", m.Name).Msg("suspecting an unresponsive member")
	others := slices.DeleteFunc(states, func(n swim.Node) bool {
		return n.Health != membership.HealthAlive || n.Name == c.cfg.Name || n.Name == m.Name
	})
	random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	for _, other := range others[:min(len(others), suspicionFanout)] {
		c.list.SendSuspect(suspect, other.Addr)
	}
}
