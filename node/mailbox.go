package node

import (
	"context"
	"maps"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/rpc"
)

// queuedCall is the context of a call whose handler has mailboxes, if the call is one-way or has an
// admission ticket. It implements execution.Queued.
//
// Invariant: the call counts for admission unless it waits in a mailbox. Otherwise the backlog of
// one key would use up the limit of its whole service.
type queuedCall struct {
	*mesh.CallContext
	serving  *serving
	place    *mesh.Place
	ticket   ticket
	paused   *admission.Class // the ticket's class while the call waits
	executed bool
}

// trackQueued lets the handler report the progress of its call. The ticket moves into the context.
func (s *serving) trackQueued(ctx *servedContext, place *mesh.Place, t *ticket) {
	if place.Held() || t.class != nil {
		ctx.Context, *t = &queuedCall{CallContext: &ctx.call, serving: s, place: place, ticket: *t}, ticket{}
	}
}

// Value implements context.Context.
func (q *queuedCall) Value(key any) any {
	if key == (execution.QueuedKey{}) {
		return q
	}
	return nil
}

// Waiting implements execution.Queued.
func (q *queuedCall) Waiting() {
	if class := q.ticket.class; class != nil {
		class.Release(q.serving.since(), 0, admission.Ignored)
		q.paused, q.ticket = class, ticket{}
	}
	q.place.Release()
}

// Running implements execution.Queued.
func (q *queuedCall) Running() {
	if class := q.paused; class != nil {
		class.Resume()
		q.paused, q.ticket = nil, ticket{class, q.serving.since()}
	}
	q.place.Release()
}

// Executing implements execution.Queued.
func (q *queuedCall) Executing() { q.executed = true }

// release returns the admission ticket and the place of a call that has completed or failed.
func (s *serving) release(ctx *servedContext, t ticket, e *rpc.Error) {
	if q, ok := ctx.Context.(*queuedCall); ok {
		t = q.ticket
		defer q.place.Release()
	}
	s.giveBack(ctx, t, e)
}

// failedOneWay reports a one-way call as dropped if it failed before the app's handler ran.
func (s *serving) failedOneWay(ctx *servedContext, decoded bool, e *rpc.Error) {
	dropped := !decoded || ctx.Info.Internal.Refused() || ctx.Runs.Abandoned()
	if q, ok := ctx.Context.(*queuedCall); ok {
		dropped = !q.executed
	}
	if dropped {
		s.endpoint.DropOneWay(ctx.Info.Method, e.Message)
	}
}

// Ordered implements mesh.Orderer.
func (s *serving) Ordered(in *mesh.Incoming) bool {
	h := s.handlerOf(in)
	return h != nil && h.Mailbox
}

// awaitPlace makes a local call wait for this node's earlier one-way calls to its key. The sender
// itself waits, so a loop of Sends cannot pile up goroutines.
func (cc *clientCall) awaitPlace(ctx context.Context, h *handler) (*mesh.Place, error) {
	if !h.Mailbox || !cc.calling.serving.localOrder.Needed(cc.call.OneWay) {
		return nil, nil
	}
	if q, ok := ctx.Value(execution.QueuedKey{}).(*queuedCall); ok && q.place.Held() && !cc.call.OneWay {
		return nil, nil // a server interceptor makes the call, and may hold the place to wait for
	}
	place := cc.calling.serving.localOrder.Join(cc.call.Spec.Internal.Service, cc.call.Dest.Key, cc.call.OneWay)
	if place.Ready() {
		return place, nil
	}
	bounded, cancel := context.WithDeadline(ctx, cc.due)
	defer cancel()
	defer context.AfterFunc(cc.calling.ctx, cancel)()
	if place.Wait(bounded) == nil {
		return place, nil
	}
	place.Release()
	if ctx.Err() == nil && cc.calling.ctx.Err() != nil {
		return nil, cc.stopped()
	}
	return nil, cc.over(ctx)
}

// withChain returns the metadata of a call that a handler makes. It adds the entity turns that wait
// for the handler, so that an entity can detect a cycle through any method.
func withChain(ctx context.Context, call *rpc.Call, served *rpc.Info) rpc.Metadata {
	if served == nil || call.OneWay {
		return call.Metadata
	}
	chain, isTurn := ctx.Value(execution.ChainKey{}).(string)
	if !isTurn {
		chain = served.Metadata[execution.ChainMetadata]
	}
	if chain == "" {
		return call.Metadata
	}
	if outer, ok := ctx.Value(execution.CallKey{}).(context.Context); ok {
		if outer.Err() != nil { // the context has outlived the served call, so nobody waits
			return call.Metadata
		}
		outerDue, outerBounded := outer.Deadline()
		if due, bounded := ctx.Deadline(); outerBounded && (!bounded || due.After(outerDue)) {
			chain += execution.ChainDetached + "\x00"
		}
	}
	metadata := make(rpc.Metadata, len(call.Metadata)+1)
	maps.Copy(metadata, call.Metadata)
	metadata[execution.ChainMetadata] = chain
	return metadata
}
