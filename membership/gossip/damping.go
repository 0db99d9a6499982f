package gossip

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership/member"
)

// damp applies a hold-down that a peer has requested, unless it duplicates an earlier request.
func (c *Cluster) damp(wait time.Duration) {
	if c.damping.HoldDown(wait, time.Now()) && c.cfg.Events.OnDamped != nil {
		c.cfg.Events.OnDamped()
	}
}

// DampedUntil returns when this node's hold-down expires. A node that repeatedly fails and returns
// is held down: it should ask to be demoted until then. The result is zero without such a request.
func (c *Cluster) DampedUntil() time.Time { return c.damping.Until() }

// RejectHoldDown resets DampedUntil if it is still until, so that the next request counts as new.
func (c *Cluster) RejectHoldDown(until time.Time) { c.damping.Reject(until) }

const flappingBacklog = 64

// dampingNotifiers is how many members, the first by name, send a hold-down to a returned member.
const dampingNotifiers = 3

// recordReturn records that m is live again, and queues it for dampLoop if it needs a hold-down. It
// never blocks.
func (c *Cluster) recordReturn(m *member.Info, now time.Time) {
	if c.damping.RecordReturn(m.Name, m.Boot, now) <= 0 {
		return
	}
	select {
	case c.flapping <- m.Name:
	default: // the other notifiers cover it
	}
}

// dampLoop sends hold-downs to flapping members that returned through gossip. Members that return
// through a join receive theirs in the reply to Config.Reach.
func (c *Cluster) dampLoop() {
	for {
		select {
		case name := <-c.flapping:
			c.sendDamping(name)
		case <-c.ctx.Done():
			return
		}
	}
}

func (c *Cluster) sendDamping(name string) {
	m, live := c.roster.Get(name)
	members := c.roster.Members()
	rank := slices.IndexFunc(members, func(o member.Info) bool { return o.Name == c.cfg.Name })
	if at := slices.IndexFunc(members, func(o member.Info) bool { return o.Name == name }); at >= 0 && at < rank {
		rank--
	}
	wait := c.damping.RecordJoin(name, m.Boot, c.roster, time.Now())
	if !live || c.cfg.Reach == nil || wait <= 0 || rank < 0 || rank >= dampingNotifiers || c.hasLeft() {
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.tune.ContactTimeout)
	defer cancel()
	req := member.ReachRequest{Name: c.cfg.Name, Boot: c.cfg.Meta.Boot, Addr: c.cfg.Advertise, Wait: wait, To: name}
	if _, err := c.cfg.Reach(ctx, m.Addr, req); err != nil {
		c.log.Debug().Str("member", name).Err(err).Msg("failed to send a hold-down to a flapping member")
	}
}
