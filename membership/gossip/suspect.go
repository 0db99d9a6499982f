package membership

import (
	"math/rand/v2"
	"slices"
	"time"
)

// suspicionBacklog is how many suspicions may wait for suspectLoop. Further ones are dropped,
// because the next probe finds out as well.
const suspicionBacklog = 64

// suspicionFanout is how many other members are told of a suspicion directly.
const suspicionFanout = 3

// suspicion is a process that does not answer.
type suspicion struct {
	name string
	boot uint64
}

// Suspect tells gossip that the process with this name and boot id does not answer. So suspicion
// starts now and not with the next probe. The process can refute it, as after a probe. If a second
// node says the same, that confirms the suspicion and shortens it.
//
// Suspect never blocks. It ignores this process itself, processes that are not live members, and
// repeated calls for the same process within a probe interval.
func (c *Cluster) Suspect(name string, boot uint64) {
	select {
	case c.suspicions <- suspicion{name, boot}:
	default:
	}
}

// suspectLoop passes suspicions to memberlist, as a peer would.
func (c *Cluster) suspectLoop() {
	told := make(map[suspicion]time.Time)
	random := c.random(forSuspicions)
	for {
		select {
		case s := <-c.suspicions:
			now := time.Now()
			for old, at := range told {
				if now.Sub(at) >= c.tune.probeInterval {
					delete(told, old)
				}
			}
			m, live := c.roster.get(s.name)
			if _, again := told[s]; again || !live || m.Boot != s.boot || s.name == c.cfg.Name {
				continue
			}
			told[s] = now
			c.gossipSuspicion(m, random)
		case <-c.ctx.Done():
			return
		}
	}
}

// gossipSuspicion gives memberlist the message that m is suspect. It also sends the message
// directly to some random others that are not suspect themselves. Of the messages about one member,
// memberlist passes on only the last one it heard. When all members report a suspicion at once, as
// they do for a silent machine, most of the confirmations would get lost.
func (c *Cluster) gossipSuspicion(m Member, random *rand.Rand) {
	message, states := c.injectFault(suspectMessage, m, c.cfg.Name)
	if message == nil {
		return
	}
	c.log.Info().Str("member", m.Name).Msg("member does not answer: telling gossip to suspect it")
	others := slices.DeleteFunc(states, func(n nodeState) bool {
		return n.Health != HealthAlive || n.Name == c.cfg.Name || n.Name == m.Name
	})
	random.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	g := c.gossip.Load()
	for _, other := range others[:min(len(others), suspicionFanout)] {
		_, _ = g.WriteTo(message, other.Addr.String()) // errors do not matter: gossip repeats it
	}
}

// injectFault gives memberlist a message of this kind about a live member, as if sent by from. It
// uses the incarnation that memberlist knows, as memberlist ignores older ones. It returns the
// packet and what memberlist knew of all members, or nil if memberlist does not list this very
// process as live. The message must not hit a successor that has just taken the name.
func (c *Cluster) injectFault(kind byte, m Member, from string) ([]byte, []nodeState) {
	g, _, err := c.running()
	if err != nil {
		return nil, nil
	}
	states, err := c.localStates(c.ctx)
	if err != nil {
		return nil, nil
	}
	i := slices.IndexFunc(states, func(n nodeState) bool {
		if n.Name != m.Name || !n.live() {
			return false
		}
		meta, err := decodeMeta(n.Meta)
		return err == nil && meta.Boot == m.Boot
	})
	if i < 0 {
		return nil, nil
	}
	packet, err := c.sealPacket(faultMessage(kind, states[i].Incarnation, m.Name, from))
	if err != nil {
		c.log.Error().Err(err).Str("member", m.Name).Msg("gossip cannot be told of a member")
		return nil, nil
	}
	g.inject(packet)
	return packet, states
}
