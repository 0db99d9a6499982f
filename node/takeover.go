package node

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/rpc"
)

// admitTakeover decides about a call that went past its owner. It returns one of three results:
// what to tell the handler, the live owner to relay the call to, or a refusal.
//
// Invariant: this node takes over from other owners only if it is among the first maxOwners of the
// partition by its own table, and none of the owners before it answered a probe just now.
func (s *serving) admitTakeover(ctx context.Context, spec *rpc.Spec, m *mesh.Meta) (key info, alive *peer, refusal *mesh.Meta) {
	v := s.routing.view.Load()
	if refusal := s.refuseKeyed(v, m); refusal != nil {
		return info{}, nil, refusal
	}
	partition := uint32(m.Partition)
	place := v.of(spec.Internal.ServiceID)
	owners := place.ownersOf(partition, maxOwners)
	rank := slices.Index(owners, s.cfg.Name)
	key = info{keyed: true, partition: partition}
	switch {
	case rank == 0:
		return key, nil, nil
	case rank < 0:
		return info{}, nil, s.notOwner(v, partition, place.table.Owner(partition))
	case m.Takeover == mesh.ForSpill && s.letsSpill(spec):
		s.stats.add(SpillsServed)
		key.takeover = mesh.Spilled
		return key, nil, nil
	case m.Takeover != mesh.ForFailover:
		return info{}, nil, s.notOwner(v, partition, place.table.Owner(partition))
	}
	for i, name := range owners[:rank] {
		p := v.peers[name]
		if p == nil {
			continue
		}
		alive, err := s.routing.signOfLife(ctx, p)
		switch {
		case err != nil: // the call has ended, so nobody waits for an answer
			return info{}, nil, s.refusal(v, "nothing was known of %s when the call ended", name)
		case !alive:
			continue
		}
		s.routing.confirmGone(v, owners[:i])
		if m.Hops > 0 {
			return info{}, nil, s.notOwner(v, partition, name)
		}
		return info{}, p, nil
	}
	s.routing.confirmGone(v, owners[:rank])
	if !s.mayTakeOver(spec.Internal.ServiceID) {
		return info{}, nil, s.refusal(v, "%s", noTakeover(owners[0]))
	}
	s.stats.add(FailoversServed)
	s.routing.journal.takeover(owners[0])
	key.takeover = mesh.ServedByReplica
	return key, nil, nil
}

// noTakeover says why nobody serves a key at present.
func noTakeover(owner string) string {
	return fmt.Sprintf("%s, which had the key's state, is gone; another node serves the key once the tables say so", owner)
}

// letsSpill reports whether next owners may serve calls of a method. A handler that relies on being
// the owner must not be surprised. So the node that serves the call has to agree, by the method's
// policy or its own.
func (s *serving) letsSpill(spec *rpc.Spec) bool {
	return spec.Idempotent() && spec.Policy().Or(s.cfg.Calls).Spill > 0 && s.routing.handoffOf(spec.Internal.ServiceID) == nil
}

// relay passes a call on to the member that should serve it and that only the caller cannot reach.
// It returns that member's answer to the caller. A relayed call is not relayed again.
func (s *serving) relay(in *mesh.Incoming, p *peer) {
	s.stats.add(Relays)
	v := s.routing.view.Load()
	if in.Stream() != nil {
		_ = in.Reply(uint64(rpc.NotOwner), s.notOwner(v, uint32(in.Meta.Partition), p.Name()), nil)
		return
	}
	ctx := in.Context()
	conn, err := p.Conn(ctx)
	if err == nil {
		err = s.relayBy(ctx, conn, in)
	}
	var e *rpc.Error
	var victim uint64
	switch {
	case err == nil:
		return
	case mesh.IsUnsent(err):
		_ = in.Reply(uint64(rpc.NotOwner), s.refusal(v, "passing the call on to %s: %v", p.Name(), err), nil)
		return
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded):
		e = rpc.Errorf(rpc.DeadlineExceeded, "%s, which the call was passed on to, did not answer in time", p.Name())
	default:
		e = rpc.Errorf(rpc.Unavailable, "the connection to %s broke after the call was passed on: %v", p.Name(), err)
		if brokenByPeer(err) {
			victim = conn.Peer().Boot
		}
	}
	meta := said("%s", e.Message)
	meta.Takeover = mesh.Relayed
	if victim != 0 {
		meta.Owner, meta.Victim = []byte(conn.Peer().Name), victim
	}
	_ = in.Reply(uint64(e.Code), meta, nil)
}

// relayBy relays the call over a connection. The error means that there was no answer to return.
func (s *serving) relayBy(ctx context.Context, conn *mesh.Conn, in *mesh.Incoming) error {
	req := mesh.Request{Method: string(in.Method), Body: in.Body, Deadline: in.Due}
	s.relayedMeta(&req.Meta, in)
	if in.OneWay() {
		return conn.Notify(&req)
	}
	reply, err := conn.Call(ctx, &req)
	if err != nil {
		return err
	}
	defer reply.Release()
	meta := relayedAnswer(reply.Meta, conn.Peer().Name)
	_ = in.Reply(reply.Code, &meta, reply.Body)
	return nil
}

// mayFailOver reports whether other owners may be asked for this call.
func (cc *clientCall) mayFailOver(v *view) bool {
	return !cc.call.OwnerOnly && cc.calling.cfg.Limits.ProbeTimeout > 0 && v.of(cc.call.Spec.Internal.ServiceID).table.Len() > 1
}

// loss is how an attempt lost its peer.
type loss uint8

const (
	notLost        loss = iota
	noConnection        // there was no connection, and none could be made
	brokeUnderCall      // the connection ended while the call was in flight
	fellSilent          // the connection is there, but the peer did not answer a probe
)

// lossOf returns how the peer was lost. It is notLost if the peer answers but does not accept the
// call.
func lossOf(err error) loss {
	var call *mesh.CallError
	switch {
	case !errors.As(err, &call), call.Err == mesh.ErrClosed:
		return notLost // ErrClosed: this node closed the connection, because the member is gone
	case call.Err == mesh.ErrSilent:
		return fellSilent
	}
	for _, alive := range []error{
		mesh.ErrShutdown, mesh.ErrStopped, mesh.ErrIdle, mesh.ErrTooManyCalls, mesh.ErrTooManyServed,
		mesh.ErrTooManyBytes, mesh.ErrTooManyConns, mesh.ErrWriteQueueFull,
		mesh.ErrBodyTooLarge, mesh.ErrStalled,
	} {
		if errors.Is(err, alive) {
			return notLost
		}
	}
	if errors.Is(err, mesh.ErrClosed) {
		return brokeUnderCall
	}
	return noConnection
}

// pastOwner makes one attempt at a next owner, which may take over from the owners before it.
func (cc *clientCall) pastOwner(ctx context.Context, v *view, partition uint32) (outcome, string, error) {
	place := v.of(cc.call.Spec.Internal.ServiceID)
	owners, past := place.ownersOf(partition, maxOwners), cc.route.past
	if past >= len(owners) {
		return unsent, "", rpc.Errorf(rpc.Unavailable, "no owner of the key could be reached")
	}
	before, name := owners[:past], owners[past]
	if name == cc.calling.cfg.Name {
		return cc.takeover(ctx, v, partition, before)
	}
	p := v.peers[name]
	if p == nil {
		return unsent, "", rpc.Errorf(rpc.Unavailable, "owner %s is no live member", name)
	}
	f, owner, err := cc.send(ctx, attempt{
		name: name, peer: p, partition: int64(partition), hops: cc.route.hops,
		fingerprint: uint64(place.table.Fingerprint()), takeover: mesh.ForFailover, hasty: true,
	})
	// The node that was asked may have relayed the call to another one.
	if by := slices.Index(before, cc.call.Peer); by >= 0 && f == done {
		before = before[:by]
	}
	switch cc.served {
	case mesh.ServedByReplica:
		cc.calling.stats.add(Failovers)
		cc.calling.routing.confirmGone(v, before)
	case mesh.Relayed:
		cc.calling.stats.add(RelayedCalls)
		cc.calling.routing.cutOff(v, owners[0])
	}
	return f, owner, err
}

// takeover serves a call on this node in a takeover from owners that it could not reach. This node
// may itself be the one that is cut off, so its own finding is not enough. Another owner is asked
// first. If that one finds the owners gone as well, it passes the call back to this node. The
// confirmation is remembered for a while.
func (cc *clientCall) takeover(ctx context.Context, v *view, partition uint32, before []string) (outcome, string, error) {
	now := cc.calling.since()
	bounded, cancel := context.WithDeadline(ctx, cc.due)
	defer cancel()
	for _, name := range before {
		p := v.peers[name]
		if p == nil {
			continue // the whole cluster agrees that it is gone
		}
		alive, err := cc.calling.routing.signOfLife(bounded, p)
		switch {
		case bounded.Err() != nil:
			return done, "", cc.ended(bounded)
		case err != nil:
			return done, "", cc.stopped()
		case alive:
			p.link.isBack()
			return unsent, "", rpc.Errorf(rpc.Unavailable, "owner %s could not be reached a moment ago", name)
		case !p.link.confirmed(now):
			cc.lost = noConnection
			return unsent, "", rpc.Errorf(rpc.Unavailable, "nobody else has confirmed that owner %s is gone: %v", name, cc.last)
		}
	}
	if !cc.calling.serving.mayTakeOver(cc.call.Spec.Internal.ServiceID) {
		return unsent, "", rpc.Errorf(rpc.Unavailable, "%s", noTakeover(before[0]))
	}
	cc.calling.stats.add(Failovers)
	cc.calling.stats.add(FailoversServed)
	f, err := cc.local(ctx, info{keyed: true, partition: partition, takeover: mesh.ServedByReplica})
	return f, "", err
}

// confirmGone records that this node and another one have found members gone. Calls go past them,
// and gossip learns of it at once.
func (r *routing) confirmGone(v *view, names []string) {
	now := r.since()
	for _, name := range names {
		if p := v.peers[name]; p != nil {
			if !p.link.confirmed(now) && p.link.takeoverLog.allow(now) {
				r.repeats.Warn().Str("member", name).Msg("a member answers neither this node nor another: the next owners take over its keys")
			}
			p.link.confirmGone(now)
			r.suspect(p)
		}
	}
}

// cutOff records that a next owner has reached an owner that this node could not reach, or that an
// owner taken for gone is back.
func (r *routing) cutOff(v *view, owner string) {
	p := v.peers[owner]
	switch now := r.since(); {
	case p == nil:
	case p.link.confirmed(now):
		p.link.isBack()
	case !p.link.passed(now): // else this call did not even try the owner
		if p.link.relayLog.allow(now) {
			r.repeats.Warn().Str("member", owner).Msg("a member cannot be reached from here, and another one reaches it: that one passes calls on")
		}
		p.link.cutOff(now)
	}
}

// suspect tells gossip that the process of p does not answer.
func (r *routing) suspect(p *peer) {
	if cluster := r.cluster.Load(); cluster != nil {
		r.stats.add(Suspicions)
		r.journal.add(Event{Kind: EventSuspected, Member: p.Name(), Boot: bootText(p.boot)})
		cluster.Suspect(p.Name(), p.boot)
	}
}
