package server

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// relayedMeta writes the metadata of a call that this node passes on for its caller.
func (s *Server) relayedMeta(m *wire.Meta, in *mesh.Incoming) {
	*m = wire.Meta{
		Partition: in.Meta.Partition, Fingerprint: in.Meta.Fingerprint, Hops: in.Meta.Hops + 1,
		Attempt: in.Meta.Attempt, Encoding: in.Meta.Encoding, Priority: in.Meta.Priority,
		Takeover: in.Meta.Takeover, Key: in.Meta.Key, User: in.Meta.User,
	}
	who := s.callerOf(in)
	rpcwire.SetCaller(m, &who)
}

// relayedAnswer returns the metadata with which the answer of a peer is passed back.
func relayedAnswer(m *wire.Meta, peer string) wire.Meta {
	meta := wire.Meta{
		Partition: wire.NoPartition, Fingerprint: m.Fingerprint, Refused: m.Refused, Owner: m.Owner,
		Message: m.Message, Encoding: m.Encoding, Pushback: m.Pushback, Takeover: wire.Relayed, Effect: m.Effect, User: m.User,
	}
	if m.Takeover == wire.ServedByFallback {
		meta.Takeover = wire.ServedByFallback
	}
	if !meta.Refused {
		meta.Owner = []byte(peer)
	}
	return meta
}

// admitTakeover decides about a call that went past its owner. It returns one of three results:
// what to tell the handler, the live owner to relay the call to, or a refusal.
//
// Invariant: this node takes over from other owners only if it is among the first maxOwners of the
// partition by its own table, and none of the owners before it answered a probe just now.
func (s *Server) admitTakeover(ctx context.Context, spec *rpc.Spec, m *wire.Meta) (key Key, alive *routing.Peer, refusal *wire.Meta) {
	v := s.router.View()
	if refusal := s.refuseKeyed(v, m); refusal != nil {
		return Key{}, nil, refusal
	}
	partition := uint32(m.Partition)
	place := v.Of(spec.Internal.ServiceID)
	owners := place.Owners(partition, routing.MaxOwners)
	rank := slices.Index(owners, s.cfg.Name)
	key = Key{Keyed: true, Partition: partition}
	switch {
	case rank == 0:
		return key, nil, nil
	case rank < 0:
		return Key{}, nil, s.notOwner(v, partition, place.Table.Owner(partition))
	case m.Takeover == wire.ForSpill && s.letsSpill(spec):
		s.stats.Add(stats.SpillsServed)
		key.Takeover = wire.Spilled
		return key, nil, nil
	case m.Takeover != wire.ForFailover:
		return Key{}, nil, s.notOwner(v, partition, place.Table.Owner(partition))
	}
	for i, name := range owners[:rank] {
		p := v.Peers[name]
		if p == nil {
			continue
		}
		alive, err := s.router.Probe(ctx, p)
		switch {
		case err != nil: // the call has ended, so nobody waits for an answer
			return Key{}, nil, s.refusal(v, "nothing was known of %s when the call ended", name)
		case !alive:
			continue
		}
		s.router.MarkDown(v, owners[:i])
		if m.Hops > 0 {
			return Key{}, nil, s.notOwner(v, partition, name)
		}
		return Key{}, p, nil
	}
	s.router.MarkDown(v, owners[:rank])
	if !s.MayTakeOver(spec.Internal.ServiceID) {
		return Key{}, nil, s.refusal(v, "%s", NoTakeover(owners[0]))
	}
	s.stats.Add(stats.FailoversServed)
	s.router.RecordTakeover(owners[0])
	key.Takeover = wire.ServedByFallback
	return key, nil, nil
}

// NoTakeover says why nobody serves a key at present.
func NoTakeover(owner string) string {
	return fmt.Sprintf("%s, which had the key's state, is gone; another node serves the key once the tables say so", owner)
}

// letsSpill reports whether next owners may serve calls of a method. A handler that relies on being
// the owner must not be surprised. So the node that serves the call has to agree, by the method's
// policy or its own.
func (s *Server) letsSpill(spec *rpc.Spec) bool {
	return spec.Idempotent() && spec.Policy().Or(rpc.CallPolicy{Spill: s.cfg.Spill}).Spill > 0 && s.cfg.Handoffs.Of(spec.Internal.ServiceID) == nil
}

// relay passes a call on to the member that should serve it and that only the caller cannot reach.
// It returns that member's answer to the caller. A relayed call is not relayed again.
func (s *Server) relay(in *mesh.Incoming, p *routing.Peer) {
	s.stats.Add(stats.Relays)
	v := s.router.View()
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
		if rpcwire.BrokenByPeer(err) {
			victim = conn.Peer().Boot
		}
	}
	meta := said("%s", e.Message)
	meta.Takeover = wire.Relayed
	if victim != 0 {
		meta.Owner, meta.Victim = []byte(conn.Peer().Name), victim
	}
	_ = in.Reply(uint64(e.Code), meta, nil)
}

// relayBy relays the call over a connection. The error means that there was no answer to return.
func (s *Server) relayBy(ctx context.Context, conn *mesh.Conn, in *mesh.Incoming) error {
	req := mesh.Request{Method: string(in.Method), Body: in.Body, Deadline: in.Deadline}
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

// MaySpill reports whether this node serves calls of a method for an overloaded owner.
func (s *Server) MaySpill(method string) bool {
	h := s.handlers.find(method)
	return h != nil && s.letsSpill(h.Spec)
}
