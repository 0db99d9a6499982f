package gossip

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/member"
)

// delegate implements swim.Delegate, which documents its methods. Most of them run under
// memberlist's locks, so they only update state and wake a goroutine.
type delegate struct{ c *Cluster }

func (d delegate) Meta() []byte { return d.c.own.bytes() }

// JoinState returns the tombstones, so that neither side of a join revives members that have left.
func (d delegate) JoinState() []byte { return d.c.tombstones.Encode(time.Now()) }

func (d delegate) MergeJoinState(b []byte) {
	if d.c.tombstones.Merge(b, time.Now()) {
		d.c.updates.add(tombstonesAdded)
	}
}

// Admit rejects members that are invalid, incompatible or have left.
func (d delegate) Admit(n swim.Node) error {
	switch {
	case n.Name == d.c.cfg.Name:
		return nil
	case !endpoint.ValidName(n.Name) || !endpoint.ValidAddr(n.Addr):
		return fmt.Errorf("%w: name %q or address %v", member.ErrBadMeta, n.Name, n.Addr)
	}
	meta, err := d.c.discovery.CheckCompatible(n.Name, n.Meta)
	if err == nil && d.c.tombstoned(n.Name, meta.Boot, meta.State) {
		return swim.ErrTombstone // the sender missed the leave and will learn of it
	}
	if err != nil && d.c.log.Allow("alive", time.Now()) {
		d.c.log.Warn().Err(err).Stringer("addr", n.Addr).Msg("rejected a member")
	}
	return err
}

func (d delegate) AdmitMerge(nodes []swim.Node) error {
	err := d.c.discovery.CheckMerge(nodes)
	if err != nil && d.c.log.Allow("merge", time.Now()) {
		d.c.log.Warn().Err(err).Int("their_members", len(nodes)).Msg("rejected a state merge with a peer")
	}
	return err
}

func (d delegate) OnJoin(n swim.Node) {
	if m, err := newMember(n); err == nil { // Admit has rejected undecodable metadata
		d.c.discovery.DetectMerge(&m, time.Now())
		d.set(m)
	}
	d.c.discovery.MemberJoined(n.Name)
}

func (d delegate) OnUpdate(n swim.Node) {
	if m, err := newMember(n); err == nil {
		d.set(m)
	}
}

func (d delegate) set(m member.Info) {
	now := time.Now()
	if old, live := d.c.roster.Get(m.Name); live && old.Boot != m.Boot && old.State != member.StateDraining {
		d.c.damping.RecordFailure(&old, true, 0, now)
		d.c.recordReturn(&m, now)
	} else if !live {
		d.c.recordReturn(&m, now)
	}
	returned := d.c.roster.Set(m, now)
	pause.Wake(d.c.publish.changes)
	if returned && d.c.tombstones.Any() {
		d.c.updates.addReturned(m.Name)
	}
}

func (d delegate) OnRemove(name string) {
	now := time.Now()
	m, live := d.c.roster.Get(name)
	lost := live && m.State != member.StateDraining
	if lost {
		d.c.damping.RecordFailure(&m, false, d.c.roster.Others(""), now)
	}
	d.c.roster.Remove(name, now)
	if lost && d.c.updates.addLost(m) {
		d.c.roster.AllowRefutation(m.Name)
	}
	pause.Wake(d.c.publish.changes)
	d.c.updates.add(memberDeparted)
}

func (d delegate) OnConflict(name string, known, other netip.AddrPort) {
	d.c.discovery.ReportConflict(name, known, other)
}

func (d delegate) OnAck(name string, roundTrip time.Duration) {
	d.c.updates.tcpOnly.clear(name)
	d.c.noteAck()
	if d.c.cfg.Events.OnAck != nil {
		d.c.cfg.Events.OnAck(name, roundTrip)
	}
}

func (d delegate) OnTCPOnly(name string) {
	pause.Wake(d.c.loss.missed)
	d.c.addTCPOnly(name)
}

func (d delegate) OnSuspect(name string) {
	pause.Wake(d.c.probeFailed)
	if m, isLive := d.c.roster.Get(name); isLive {
		d.c.queueSuspicion(suspicion{process: member.Identity{Name: name, Boot: m.Boot}})
	}
	pause.Wake(d.c.loss.missed)
	if d.c.cfg.Events.OnSuspect != nil {
		d.c.cfg.Events.OnSuspect(name)
	}
}

func (d delegate) OnRefute() {
	d.c.updates.add(refuted)
	pause.Wake(d.c.loss.missed)
	d.c.reportReconnect()
}

// OnPacket records the arrival, and makes an unknown sender a join candidate if
// its packet is authentic. Packets of members are not checked here, to avoid decrypting them twice.
func (d delegate) OnPacket(from netip.AddrPort, packet []byte, now time.Time) {
	c := d.c
	if from == c.cfg.Advertise || c.hasLeft() {
		return
	}
	c.damping.RecordPacket(c.roster, c.cfg.Name, now)
	if _, isMember := c.roster.At(from); isMember {
		c.silence.hear(now, c.tune.MaxPause())
	} else if c.list.Authentic(packet) {
		c.discovery.AddCandidate(from, 0)
	}
}

func (d delegate) IsMemberHost(addr netip.Addr) bool { return d.c.roster.HasHost(addr) }

// newMember decodes the metadata of n. The error is ErrBadMeta.
func newMember(n swim.Node) (member.Info, error) {
	meta, err := member.DecodeMeta(n.Meta)
	return member.Info{
		Name: n.Name, Addr: n.Addr, Zone: meta.Zone, Weight: meta.Weight, State: meta.State, Boot: meta.Boot,
		Protocol: meta.Protocol, Params: meta.Params, Services: meta.Services, AppUnhealthy: meta.AppUnhealthy,
		Deduplicated: meta.Deduplicated, Attributes: meta.Attributes,
		Placement: meta.Placement, Labels: meta.Labels, LossPercent: meta.LossPercent,
		Level: meta.Level, Reasons: meta.Reasons, Demoted: meta.Demoted, HasState: meta.HasState,
	}, err
}
