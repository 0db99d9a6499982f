package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// admitTakeover handles a call that bypassed the key's owner for failover or spillover. It returns
// one of: the Key to serve the call with, a preceding owner that this node reaches, or a refusal.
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
	probed, err := s.router.Links.ProbeOwners(ctx, v, owners[:rank])
	if err != nil { // The caller will not see this.
		return Key{}, nil, s.refusal(v, "the call was canceled or timed out while probing the key's owner")
	}
	s.router.Links.ConfirmDown(v, probed.Failed)
	if probed.Reachable != nil {
		return Key{}, probed.Reachable, nil
	}
	if !s.MayTakeOver(spec.ServiceID()) {
		if probed.SuggestsExit && awaitProof(ctx, v) {
			return s.admitTakeover(ctx, spec, m)
		}
		return Key{}, nil, s.refusal(v, "%s", NoTakeover(owners[0]))
	}
	s.stats.Add(stats.FailoversServed)
	s.router.Journal.RecordTakeover(owners[0])
	key.Takeover = wire.ServedByFallback
	return key, nil, nil
}

// proofTime is about how long the proof of an exit takes; see package exit.
const proofTime = 100 * time.Millisecond

// awaitProof holds a call whose owner seems to have exited, and reports whether v has been replaced meanwhile. A caller
// that omits nothing would otherwise learn of the new owner only after its backoff.
func awaitProof(ctx context.Context, v *routing.View) bool {
	ctx, cancel := deadline.Shorten(ctx, 2) // reply in time to report that the call was not executed
	defer cancel()
	select {
	case <-v.Changed:
		return true
	case <-time.After(proofTime):
	case <-ctx.Done():
	}
	return false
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

// redirectToReachable refuses a failover, because this node reaches the preceding owner p. The caller then connects to p
// through a relay. A one-way call gets no reply, so it is passed on instead, at most once.
func (s *Server) redirectToReachable(in *mux.Incoming, p *routing.Peer) {
	if in.OneWay() && in.Meta.Hops == 0 && s.passOn(in, p) == nil {
		return
	}
	refusal := s.notOwner(s.router.View(), uint32(in.Meta.Partition), p.Name())
	refusal.Takeover = wire.OwnerReachable
	_ = in.Reply(uint64(rpc.NotOwner), refusal, nil)
}

func (s *Server) passOn(in *mux.Incoming, p *routing.Peer) error {
	conn, err := p.Reach(in.Context(), mux.TryRelays)
	if err != nil {
		return err
	}
	req := mux.Request{Method: string(in.Method), Meta: *in.Meta, Body: in.Body, Deadline: in.Deadline}
	req.Meta.Hops++
	req.Meta.StartBy = 0 // Only this node may extend the lease of its connection.
	rpcwire.SetCaller(&req.Meta, new(s.callerOf(in)))
	return conn.Notify(&req)
}

// MaySpill reports whether this node serves calls of a method for an overloaded owner.
func (s *Server) MaySpill(method string) bool {
	h := s.handlers.find(method)
	return h != nil && s.allowsSpill(h.Spec)
}
