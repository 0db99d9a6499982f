package server

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/inbound"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// handleInSlot runs the handler of a unary call, after waiting for a slot if it needs one. bytes is the size of the
// request. The argument in is nil for a local call.
func (s *Server) handleInSlot(ctx *callContext, in *mux.Incoming, h *handler, req any, bytes int) (any, error) {
	state := rpcstate.OfInfo(&ctx.Info)
	queue, class := h.queue, &h.load.calls
	switch state.Origin {
	case wire.Ordinary:
	case wire.Background:
		queue, class = h.load.backgroundQueue, &h.load.background
	default:
		state.HoldsSlot = true
		queue = nil
	}
	if queue == nil || h.Spec.Inline() {
		return s.handleUnlessAbandoned(ctx, in, h, req)
	}

	deadline, _ := ctx.Deadline()
	if state.Origin == wire.Background && !deadline.IsZero() {
		deadline = deadline.Add(-admission.BackgroundWait)
	}
	var waited time.Duration
	slot, ok := queue.TryAcquire(deadline)
	if !ok {
		began := time.Now()
		var err error
		slot, err = s.awaitSlot(ctx, h, queue, bytes)
		waited = time.Since(began)
		state.Waited += waited
		if err != nil {
			return nil, s.failWaiting(ctx, class, err)
		}
	}
	if state.Origin == wire.Background && !deadline.IsZero() {
		ctx.call.Shorten(deadline.Add(min(waited, admission.BackgroundWait)))
	}

	state.HoldsSlot = true
	defer func() {
		class.record(state)
		if state.Shed || state.Refused() {
			slot.Abandon()
		} else {
			slot.Release(state.Waited - waited)
		}
	}()
	return s.handleUnlessAbandoned(ctx, in, h, req)
}

func (s *Server) handleUnlessAbandoned(ctx *callContext, in *mux.Incoming, h *handler, req any) (any, error) {
	if in != nil {
		if err := in.AwaitStart(ctx); err != nil {
			return nil, dispatch.Refuse(ctx, rpc.Errorf(rpc.Unavailable, "%v", err))
		}
	}
	return s.handle(ctx, h, req)
}

// awaitSlot blocks until the call has a slot. It gives up if the call's key moves to another node meanwhile, so
// that a handoff does not wait for the queue.
func (s *Server) awaitSlot(ctx *callContext, h *handler, queue *admission.Queue, bytes int) (admission.Slot, error) {
	info := &ctx.Info
	work := admission.Work{Lane: inbound.Of(info).Lane(info.Priority), Bytes: bytes}
	var bounded bool
	if work.Deadline, bounded = ctx.Deadline(); !bounded {
		work.Deadline = time.Now().Add(unboundedWait)
	}
	if work.Lane == admission.BackgroundLane {
		work.MaxWait = admission.BackgroundWait
	}

	servesAsOwner := info.Keyed && !info.Failover && !info.Spilled && !rpcstate.OfInfo(info).Relayed
	waiter := queue.Enqueue(work)
	for {
		view := s.router.View()
		if servesAsOwner && view.Of(h.Spec.ServiceID()).Table.Owner(info.Partition) != s.cfg.Name {
			waiter.Cancel()
			return admission.Slot{}, dispatch.Refuse(ctx, rpc.Errorf(rpc.Unavailable, "the key has moved while the call waited for a slot"))
		}
		select {
		case <-waiter.Ready():
			return waiter.Result()
		case <-ctx.Done():
			waiter.Cancel()
			return admission.Slot{}, ctx.Err()
		case <-view.Changed:
		}
	}
}

// unboundedWait stands in for the timeout of a call that has none.
const unboundedWait = time.Minute

// failWaiting returns the error for a call that has not got a slot.
func (s *Server) failWaiting(ctx *callContext, class *classStats, err error) error {
	state := rpcstate.OfInfo(&ctx.Info)
	defer class.record(state)
	rejection, rejected := err.(*admission.Rejection)
	if !rejected {
		if err == context.Canceled || err == context.DeadlineExceeded {
			return dispatch.HandlerError(ctx, err)
		}
		return err
	}

	state.Shed = true
	if state.Origin != wire.Background { // A message only goes back to the store, which is routine.
		s.stats.Add(stats.Shed)
		s.overloadLog.Warn().Str("method", ctx.Info.Method).Str("reason", rejection.Reason).
			Msg("a method is overloaded; rejecting the calls that would be late")
	}
	return rpc.Errorf(rpc.ResourceExhausted, "%s is overloaded on node %s, and has not run the call: %s",
		ctx.Info.Method, s.cfg.Name, rejection.Reason).After(rejection.RetryAfter)
}
