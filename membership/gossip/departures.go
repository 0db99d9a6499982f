package gossip

import (
	"context"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/discovery"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

// Lost returns the names of the members that died during the last day without leaving.
func (c *Cluster) Lost() (names []string) {
	for _, m := range c.roster.Lost() {
		names = append(names, m.Name)
	}
	return names
}

// Forget stops listing and dialing a member that is dead or has left, and reports whether the name
// was known. The member may still join again.
func (c *Cluster) Forget(name string) (known bool) {
	known = !c.roster.Since(name).IsZero()
	c.roster.Forget(name)
	c.discovery.Forget(name)
	return known
}

// tombstoned reports whether the process has a tombstone. It is false if state is StateDraining and
// the roster has the process and has not recorded it as left.
func (c *Cluster) tombstoned(name string, boot uint64, state member.State) bool {
	return c.tombstones.Has(boot) && (state != member.StateDraining || !c.roster.MayDrain(name, boot))
}

// enforceTombstones removes live members that have a tombstone. They exist if this node, or the
// members it joined through, missed the leave message.
func (c *Cluster) enforceTombstones() {
	for _, m := range c.roster.Members() {
		if m.Name != c.cfg.Name && c.tombstoned(m.Name, m.Boot, m.State) {
			c.log.Info().Str("member", m.Name).Msg("removing a member whose leave message was missed")
			if n, _, ok := c.list.Lookup(m.Name, m.Boot); ok {
				c.list.InjectDead(n, m.Name)
			}
		}
	}
}

// resolveDepartures records which departed members died and which left, and adds tombstones for
// those that left or were draining.
func (c *Cluster) resolveDepartures(ctx context.Context) {
	if !c.roster.Unresolved() {
		return
	}
	states, err := c.list.LocalState(ctx)
	if err != nil {
		return
	}
	health := make(map[string]member.Health, len(states))
	for _, s := range states {
		health[s.Name] = s.Health
	}
	for _, m := range c.roster.ResolveDepartures(health) {
		c.tombstones.Add(time.Now(), m.Since, m.Boot)
	}
}

// offerRefutation gives lost members a chance to refute their departure. If gossip
// says that a member left, it runs a push/pull with that
// member, because memberlist sends nothing to members that left. A member that is in fact alive
// then learns of the report and refutes it. It gets no tombstone until it has had that chance.
func (c *Cluster) offerRefutation(members []member.Info) {
	if len(members) == 0 {
		return
	}
	states, _ := c.list.LocalState(c.ctx) // empty after an error
	for _, m := range members {
		at := slices.IndexFunc(states, func(s swim.Node) bool { return s.Name == m.Name && !s.Live() })
		if at < 0 || states[at].Health != member.HealthLeft {
			c.roster.EndRefutation(m.Name, m.Boot)
			continue
		}
		c.tasks.Go(func() {
			defer c.roster.EndRefutation(m.Name, m.Boot)
			// The member learns of the report in the first push/pull. If UDP is blocked, its
			// refutation arrives in a later one.
			for i := range discovery.MaxPushPullTries {
				if !c.pushPullNode(m) || !pause.Sleep(c.ctx, c.tune.SettleDelay(i)) {
					return
				}
				if _, live := c.roster.Get(m.Name); live {
					return
				}
			}
		})
	}
}
