package node

import (
	"context"

	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// enterPartition admits a keyed call to a partition that this node owns in v. If the partition is
// not open, it returns a channel that is closed when it opens.
func (s *serving) enterPartition(v *view, service uint64, key *info) (opened <-chan struct{}) {
	if h := s.routing.handoffOf(service); h != nil {
		key.permit, opened = h.Gate().Enter(key.partition)
	}
	if opened != nil && s.cfg.Sim.Hooks.Planted().ServeForeign && v.of(service).table.Owner(key.partition) != s.cfg.Name {
		return nil // a planted bug that the simulator must detect
	}
	return opened
}

// enterNested admits a local call to a closing partition, if it is made by a handler whose own
// partition is closing too. Their handoffs could otherwise wait for each other. Other handlers
// follow the key, or they could keep its partition from ever draining.
func (s *serving) enterNested(ctx context.Context, service uint64, key *info) bool {
	h := s.routing.handoffOf(service)
	if h == nil || h.Gate().IsSealed(key.partition) {
		return false
	}
	served, ok := rpc.InfoFrom(ctx)
	if !ok || !served.Keyed || served.Failover {
		return false
	}
	if own := s.routing.handoffOf(rpcspec.ServiceID(rpcspec.ServiceOf(served.Method))); own == nil || own.Gate().IsOpen(served.Partition) {
		return false
	}
	key.permit, ok = h.Gate().EnterNested(key.partition)
	return ok
}

// mayTakeOver reports whether this node may serve calls of a service for an unreachable owner.
func (s *serving) mayTakeOver(service uint64) bool {
	h := s.routing.handoffOf(service)
	return h == nil || h.takeovers
}

// awaitPartition waits until a partition opens or v is replaced. It fails when ctx is done.
func awaitPartition(ctx context.Context, v *view, opened <-chan struct{}) error {
	select {
	case <-opened:
	case <-v.changed:
	case <-ctx.Done():
	}
	return ctx.Err() // several of these may have happened
}

// awaitServing is awaitPartition for a call from a peer. It returns false if it has answered the
// call instead, because its deadline is near or its handler is inline.
func (s *serving) awaitServing(in *mesh.Incoming, v *view, opened <-chan struct{}) bool {
	if in.Inline() {
		s.stats.add(NotOwnerSent)
		_ = in.Reply(uint64(rpc.NotOwner), s.refusal(v, "node %s has just gained partition %d and is not ready to serve it", s.cfg.Name, in.Meta.Partition), nil)
		return false
	}
	ctx, cancel := sooner(in.Context(), 10) // so that the caller learns that it was not executed
	defer cancel()
	if err := awaitPartition(ctx, v, opened); err != nil {
		_ = in.Reply(uint64(rpc.CodeOf(err)), s.refusal(v, "node %s was not ready to serve partition %d in time", s.cfg.Name, in.Meta.Partition), nil)
		return false
	}
	return true
}
