package membership

import (
	"fmt"
	"time"

	"github.com/hashicorp/memberlist"
)

// delegate receives the callbacks of memberlist. Most of them run under memberlist's locks, so they
// copy what they need, wake a goroutine and return.
type delegate struct{ c *Cluster }

var (
	_ memberlist.Delegate         = delegate{}
	_ memberlist.EventDelegate    = delegate{}
	_ memberlist.AliveDelegate    = delegate{}
	_ memberlist.MergeDelegate    = delegate{}
	_ memberlist.ConflictDelegate = delegate{}
	_ memberlist.PingDelegate     = delegate{}
)

// NodeMeta implements memberlist.Delegate.
func (d delegate) NodeMeta(int) []byte { return d.c.own.bytes() }

// NotifyMsg implements memberlist.Delegate; there are no user messages.
func (delegate) NotifyMsg([]byte) {}

// GetBroadcasts implements memberlist.Delegate.
func (delegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState implements memberlist.Delegate. On a join it returns which processes have left, so
// that neither side brings them back as live members.
func (d delegate) LocalState(join bool) []byte {
	if !join {
		return nil
	}
	return d.c.tombstones.encode(time.Now())
}

// MergeRemoteState implements memberlist.Delegate.
func (d delegate) MergeRemoteState(b []byte, _ bool) {
	if d.c.tombstones.merge(b, time.Now()) {
		d.c.updates.add(tombstonesAdded)
	}
}

// AckPayload implements memberlist.PingDelegate.
func (delegate) AckPayload() []byte { return nil }

// NotifyPingComplete implements memberlist.PingDelegate. A completed ping proves that packets reach
// the member and that its answers come back.
func (d delegate) NotifyPingComplete(other *memberlist.Node, _ time.Duration, _ []byte) {
	d.c.updates.packetLoss.clear(other.Name)
}

// NotifyJoin implements memberlist.EventDelegate.
func (d delegate) NotifyJoin(n *memberlist.Node) {
	if m, err := toMember(n); err == nil {
		d.c.merges.joined(d.c, &m, time.Now())
	}
	d.set(n)
	d.c.contactedBy(n.Name)
}

// NotifyUpdate implements memberlist.EventDelegate.
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.set(n) }

// NotifyLeave implements memberlist.EventDelegate.
func (d delegate) NotifyLeave(n *memberlist.Node) {
	now := time.Now()
	m, live := d.c.roster.get(n.Name)
	announced := live && m.State == StateDraining
	if live && !announced {
		d.c.damping.ended(&m, false, d.c.roster.others(""), now)
	}
	d.c.roster.end(n.Name, now)
	doubted := m.Name != d.c.cfg.Name && d.c.damping.cutOff(now)
	if live && !announced && d.c.updates.addLost(lostMember{m, doubted}) {
		d.c.roster.allowRefutation(m.Name)
		if doubted {
			d.c.life.news.Load().withdraw(m.Name)
		}
	}
	d.c.gossip.Load().resetDedup()
	d.c.publish.poke()
	d.c.updates.add(memberEnded)
}

func (d delegate) set(n *memberlist.Node) {
	m, err := toMember(n)
	if err != nil {
		return // NotifyAlive has refused it before
	}
	now := time.Now()
	if old, live := d.c.roster.get(m.Name); live && old.Boot != m.Boot && old.State != StateDraining {
		d.c.damping.ended(&old, true, 0, now)
		d.c.cameBack(&m, now)
	} else if !live {
		d.c.cameBack(&m, now)
	}
	back := d.c.roster.set(m, now)
	d.c.publish.poke()
	if back && d.c.tombstones.any() {
		d.c.updates.addReturned(m.Name)
	}
}

// NotifyAlive implements memberlist.AliveDelegate. It keeps out members that this node cannot work
// with.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	switch {
	case n.Name == d.c.cfg.Name:
		return nil
	case !validNodeName(n.Name) || !validAdvertise(nodeAddr(n)):
		return fmt.Errorf("%w: name %q or address %v", ErrBadMeta, n.Name, nodeAddr(n))
	}
	meta, err := d.c.compatible(n.Name, n.Meta)
	if err == nil && d.c.buried(n.Name, meta.Boot, meta.State) {
		return errTombstone // the sender was cut off when the process left, and will learn of it
	}
	if d.c.cfg.Planted.NoRefutation && err == nil && d.c.roster.knows(n.Name, meta) {
		err = errDisbelieved
	}
	if err != nil && d.c.log.allow("alive", time.Now()) {
		d.c.log.Warn().Err(err).Stringer("addr", nodeAddr(n)).Msg("kept out a member")
	}
	return err
}

// NotifyConflict implements memberlist.ConflictDelegate. It is called when a member's name turns up
// at another address.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	d.c.gossip.Load().resetDedup()
	d.c.conflicts.report(conflict{name: existing.Name, known: nodeAddr(existing), other: nodeAddr(other)})
}

// NotifyMerge implements memberlist.MergeDelegate. Both sides of a join call it before they merge
// any state of the other.
func (d delegate) NotifyMerge(peers []*memberlist.Node) error {
	states := make([]nodeState, len(peers))
	for i, p := range peers {
		states[i] = nodeState{Name: p.Name, Addr: nodeAddr(p), Meta: p.Meta, Health: Health(p.State)}
	}
	err := d.c.mergeable(states)
	if err != nil && d.c.log.allow("merge", time.Now()) {
		d.c.log.Warn().Err(err).Int("their_members", len(peers)).Msg("refused to merge with a peer")
	}
	return err
}

// mergeable returns an error if this node cannot work with a member in a peer's view. It also
// refuses a view in which a lone node claims a name that a live member has at another address.
// Larger views are let in even so, because a partition with one contested name must heal.
// NotifyConflict then makes the younger node stop.
func (c *Cluster) mergeable(states []nodeState) error {
	alone := c.roster.others(c.cfg.Name) == 0
	for i := range states {
		s := &states[i]
		if !s.live() {
			continue
		}
		if _, err := c.compatible(s.Name, s.Meta); err != nil {
			return err
		}
		known, ok := c.roster.get(s.Name)
		if ok && known.Addr != s.Addr && (len(states) == 1 || alone) {
			return fmt.Errorf("%w: %q at %v is known at %v", errDuplicate, s.Name, s.Addr, known.Addr)
		}
	}
	return nil
}

// compatible decodes a member's metadata and checks that this node can share a table with it.
// Errors: ErrBadMeta, ErrProtocolMismatch, ErrParamsMismatch.
func (c *Cluster) compatible(name string, encoded []byte) (Meta, error) {
	meta, err := decodeMeta(encoded)
	// The version comes first, because another version may define the rest differently.
	if own := c.cfg.Meta.Protocol; meta.Protocol != own && (err == nil || meta.Protocol != 0) {
		return meta, fmt.Errorf("%w: member %q speaks protocol %d, this node protocol %d; run the same release on all nodes",
			ErrProtocolMismatch, name, meta.Protocol, own)
	}
	if err != nil {
		return meta, fmt.Errorf("member %q: %w", name, err)
	}
	if meta.Params != c.cfg.Meta.Params {
		return meta, fmt.Errorf("%w: member %q has %s", ErrParamsMismatch, name, meta.Params.against(c.cfg.Meta.Params))
	}
	return meta, nil
}
