package server

import (
	"context"

	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// EnterPartition stores a permit for key's partition in key, if the service hands off state. If the
// partition is not open, it returns a channel that is closed when it opens. It checks no ownership.
func (s *Server) EnterPartition(service uint64, key *Key) (opened <-chan struct{}) {
	if h := s.cfg.Handoffs.Of(service); h != nil {
		key.permit, opened = h.Gate().Enter(key.Partition)
	}
	return opened
}

// EnterNested admits a local call to a partition that is not sealed, if a handoff may be waiting for the caller. The call
// would otherwise wait for that handoff. All other calls must go to the new owner, or they could keep the partition from draining.
func (s *Server) EnterNested(ctx context.Context, v *routing.View, spec *rpc.Spec, key *Key) (entered bool) {
	h := s.cfg.Handoffs.Of(spec.ServiceID())
	if h == nil || h.Gate().IsSealed(key.Partition) {
		return false
	}
	// A canceled task makes its last calls with a new context, so any local call may be one of those.
	mayComeFromTask := !spec.IsStream() && h.Gate().HasTask(key.Partition)
	if mayComeFromTask || s.runsInMovingPartition(ctx, v) {
		key.permit, entered = h.Gate().EnterNested(key.Partition)
	}
	return entered
}

// runsInMovingPartition reports whether ctx belongs to a handler whose partition is closing or moving.
func (s *Server) runsInMovingPartition(ctx context.Context, v *routing.View) bool {
	info, ok := rpc.InfoFrom(ctx)
	if !ok || info.Failover {
		return false
	}
	service := wire.ServiceID(wire.ServiceOf(info.Method))
	h := s.cfg.Handoffs.Of(service)
	// The gate closes a moment after the table has changed, so both count.
	isMoving := func(partition uint32) bool {
		return !h.Gate().IsOpen(partition) || v.Of(service).Table.Owner(partition) != s.cfg.Name
	}
	return h != nil && (info.Keyed && isMoving(info.Partition) || holdsMoving(ctx, isMoving))
}

// RefuseKeyless returns the error for a call without a key, or nil if the method allows that. In a service that hands
// off state, such a call would pass no gate, and change state that this node does not own or is exporting.
func (s *Server) RefuseKeyless(spec *rpc.Spec) *rpc.Error {
	if s.cfg.Handoffs.Of(spec.ServiceID()) == nil {
		return nil
	}
	if h := s.handlers.find(spec.Name()); h == nil || h.ChecksKey {
		return nil
	}
	return rpc.Errorf(rpc.InvalidArgument, "%s needs a key, because the state of the service %s moves with its keys; "+
		"call it with a key (rpc.Key), or declare it in another service if it is meant for any or all nodes", spec.Name(), spec.Service())
}

// servesReplicas reports whether h gets the key of a call to rpc.Owners. A handler that checks its key relies on owning it.
func (h *handler) servesReplicas() bool { return !h.ChecksKey && !h.Spec.IsStream() }

// admitKeyless is RefuseKeyless for a call from a peer. It rejects the call if it returns false.
func (s *Server) admitKeyless(in *mux.Incoming, h *handler) bool {
	refused := s.RefuseKeyless(h.Spec)
	if n := len(in.Meta.Key); n > wire.MaxKey {
		refused = rpc.Errorf(rpc.InvalidArgument, "a key of %d bytes; want at most %d", n, wire.MaxKey)
	}
	if refused != nil {
		_ = in.Reply(uint64(refused.Code), s.refusal(s.router.View(), "%s", refused.Message), nil)
	}
	return refused == nil
}

// MayTakeOver reports whether this node may serve calls of a service for an unreachable owner.
func (s *Server) MayTakeOver(service uint64) bool {
	h := s.cfg.Handoffs.Of(service)
	return h == nil || h.Takeovers()
}

// AwaitPartition waits until a partition opens or v is replaced. It fails when ctx is done.
func AwaitPartition(ctx context.Context, v *routing.View, opened <-chan struct{}) error {
	select {
	case <-opened:
	case <-v.Changed:
	case <-ctx.Done():
	}
	return ctx.Err() // several of these may have happened
}

// awaitPartitionRemote is AwaitPartition for a call from a peer. It rejects the call and returns
// false if the handler is inline, the call is canceled, or its deadline is near.
func (s *Server) awaitPartitionRemote(in *mux.Incoming, v *routing.View, opened <-chan struct{}) bool {
	if in.Inline() {
		s.stats.Add(stats.NotOwnerSent)
		_ = in.Reply(uint64(rpc.NotOwner), s.refusal(v, "node %s has just gained partition %d and is not ready to serve it", s.cfg.Name, in.Meta.Partition), nil)
		return false
	}
	ctx, cancel := deadline.Shorten(in.Context(), 10) // reply in time to report that the call was not executed
	defer cancel()
	if err := AwaitPartition(ctx, v, opened); err != nil {
		_ = in.Reply(uint64(rpc.CodeOf(err)), s.refusal(v, "node %s was not ready to serve partition %d in time", s.cfg.Name, in.Meta.Partition), nil)
		return false
	}
	return true
}

// Release releases the permit that EnterPartition or EnterNested stored in k, if k still holds it.
func (k *Key) Release() {
	k.permit.Release()
	k.permit = handoff.Permit{}
}
