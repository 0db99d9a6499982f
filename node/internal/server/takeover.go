package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/wire"
)

func (s *Server) setRelayMeta(m *wire.Meta, in *transport.Incoming) {
	*m = wire.Meta{
		Partition: in.Meta.Partition, Fingerprint: in.Meta.Fingerprint, Hops: in.Meta.Hops + 1,
		Attempt: in.Meta.Attempt, Encoding: in.Meta.Encoding, Priority: in.Meta.Priority, Origin: in.Meta.Origin,
		Takeover: in.Meta.Takeover, Key: in.Meta.Key, User: in.Meta.User,
	}
	caller := s.callerOf(in)
	rpcwire.SetCaller(m, &caller)
}

// relayedReplyMeta returns the metadata for passing a peer's reply back to the original caller.
func relayedReplyMeta(m *wire.Meta, peer string) wire.Meta {
	meta := wire.Meta{
		Partition: wire.NoPartition, Fingerprint: m.Fingerprint, Refused: m.Refused, Owner: m.Owner,
		Message: m.Message, Encoding: m.Encoding, Pushback: m.Pushback, Takeover: wire.Relayed, Consumed: m.Consumed, User: m.User,
		StoreTime: m.StoreTime, Aborted: m.Aborted, HTTPStatus: m.HTTPStatus, Public: m.Public,
	}
	if m.Takeover == wire.ServedByFallback {
		meta.Takeover = wire.ServedByFallback
	}
	if !meta.Refused {
		meta.Owner = []byte(peer)
	}
	return meta
}

// admitTakeover handles a call that bypassed the key's owner for failover or spillover. It returns
// one of: the Key to serve the call with, a reachable owner to relay it to, or a refusal.
//
// Invariant: this node serves a failover only if its own table lists it among the partition's first
// routing.MaxOwners owners, and every owner ranked before it has just failed a probe.
func (s *Server) admitTakeover(ctx context.Context, spec *rpc.Spec, m *wire.Meta) (key Key, alive *routing.Peer, refusal *wire.Meta) {
	v := s.router.View()
	if refusal := s.refuseKeyed(v, m); refusal != nil {
		return Key{}, nil, refusal
	}
	partition := uint32(m.Partition)
	placement := v.Of(spec.ServiceID())
	owners := placement.Owners(partition, routing.MaxOwners)
	rank := slices.Index(owners, s.cfg.Name)
	key = Key{Keyed: true, Partition: partition}
	switch {
	case rank == 0:
		return key, nil, nil
	case rank < 0:
		return Key{}, nil, s.notOwner(v, partition, placement.Table.Owner(partition))
	case m.Takeover == wire.ForSpill && s.allowsSpill(spec):
		s.stats.Add(stats.SpillsServed)
		key.Takeover = wire.Spilled
		return key, nil, nil
	case m.Takeover != wire.ForFailover:
		return Key{}, nil, s.notOwner(v, partition, placement.Table.Owner(partition))
	}
	for i, name := range owners[:rank] {
		p := v.Peers[name]
		if p == nil {
			continue
		}
		alive, err := s.router.Links.Probe(ctx, p)
		switch {
		case err != nil: // the call was canceled or timed out, so the caller will not see this
			return Key{}, nil, s.refusal(v, "the call was canceled or timed out while probing %s", name)
		case !alive:
			continue
		}
		s.router.Links.MarkDown(v, owners[:i])
		if m.Hops > 0 {
			return Key{}, nil, s.notOwner(v, partition, name)
		}
		return Key{}, p, nil
	}
	s.router.Links.MarkDown(v, owners[:rank])
	if !s.MayTakeOver(spec.ServiceID()) {
		return Key{}, nil, s.refusal(v, "%s", NoTakeover(owners[0]))
	}
	s.stats.Add(stats.FailoversServed)
	s.router.Journal.RecordTakeover(owners[0])
	key.Takeover = wire.ServedByFallback
	return key, nil, nil
}

// NoTakeover returns the error message for a key whose owner is unreachable and whose service does
// not allow failover.
func NoTakeover(owner string) string {
	return fmt.Sprintf("%s holds the key's state and is unreachable; the key moves when the routing table changes", owner)
}

// allowsSpill reports whether this node may serve a method for an overloaded owner: the method is
// idempotent and its service hands off no state. A handler may rely on running on the owner, so
// this node must opt in too, through the method's policy or the node's default.
func (s *Server) allowsSpill(spec *rpc.Spec) bool {
	return spec.Idempotent() && cmp.Or(spec.Policy().Spill, s.cfg.Spill) > 0 && s.cfg.Handoffs.Of(spec.ServiceID()) == nil
}

// relay forwards a call to an owner that this node can reach but the caller cannot, and passes the
// reply back. A call is relayed at most once. Streams are redirected instead.
func (s *Server) relay(in *transport.Incoming, p *routing.Peer) {
	s.stats.Add(stats.Relays)
	v := s.router.View()
	if in.Stream() != nil {
		_ = in.Reply(uint64(rpc.NotOwner), s.notOwner(v, uint32(in.Meta.Partition), p.Name()), nil)
		return
	}
	ctx := in.Context()
	conn, err := p.Conn(ctx)
	if err == nil {
		err = s.relayOver(ctx, conn, in)
	}
	var e *rpc.Error
	var victim uint64
	switch {
	case err == nil:
		return
	case transport.IsUnsent(err):
		_ = in.Reply(uint64(rpc.NotOwner), s.refusal(v, "relaying the call to %s: %v", p.Name(), err), nil)
		return
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded):
		e = rpc.Errorf(rpc.DeadlineExceeded, "the call timed out after it was relayed to %s", p.Name())
	default:
		e = rpc.Errorf(rpc.Unavailable, "the connection to %s broke after the call was relayed: %v", p.Name(), err)
		if rpcwire.BrokenByPeer(err) {
			victim = conn.Peer().Boot
		}
	}
	meta := messageMeta("%s", e.Message)
	meta.Takeover = wire.Relayed
	if victim != 0 {
		meta.Owner = []byte(conn.Peer().Name)
		meta.Victim = victim
	}
	_ = in.Reply(uint64(e.Code), meta, nil)
}

// relayOver forwards a call over conn. If it returns an error, no reply has been sent.
func (s *Server) relayOver(ctx context.Context, conn *transport.Conn, in *transport.Incoming) error {
	req := transport.Request{Method: string(in.Method), Body: in.Body, Deadline: in.Deadline}
	s.setRelayMeta(&req.Meta, in)
	if in.OneWay() {
		return conn.Notify(&req)
	}
	if _, identified := rpcwire.Lookup(in.Meta.User, callid.Metadata); identified {
		req.Watch = transport.Abortable // the caller retries it
	}
	reply, err := conn.Call(ctx, &req)
	if err != nil {
		return err
	}
	defer reply.Release()
	meta := relayedReplyMeta(reply.Meta, conn.Peer().Name)
	_ = in.Reply(reply.Code, &meta, reply.Body)
	return nil
}

// MaySpill reports whether this node serves calls of a method for an overloaded owner.
func (s *Server) MaySpill(method string) bool {
	h := s.handlers.find(method)
	return h != nil && s.allowsSpill(h.Spec)
}
