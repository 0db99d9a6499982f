package telemetry

import (
	"context"
	"sync/atomic"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/rpc"
)

// Client is the interceptor for the calls that a node makes. The span of a stream ends when the
// stream is open.
func (t *Tracer) Client(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
	if baggage.FromContext(ctx).Len() > 0 {
		call.Metadata = withBaggage(ctx, call.Metadata)
	}
	if call.Attempts == rpc.AttemptObserver(picked{}) {
		call.Attempts = nil
	} else if !t.samples(ctx, call) {
		return next(ctx, call)
	}
	return t.call(ctx, call, next)
}

// Skip reports whether Client would do nothing with a call. If Client is the only client
// interceptor of a node, give Skip to the node as Interceptors.Skip. Calls that are not sampled
// then cost less.
func (t *Tracer) Skip(ctx context.Context, call *rpc.Call) bool {
	if t.samples(ctx, call) {
		if call.Attempts == nil {
			call.Attempts = picked{} // Client must not draw lots again
		}
		return false
	}
	return baggage.FromContext(ctx).Len() == 0
}

// picked marks a call that Skip has found to be sampled.
type picked struct{}

// Attempted implements rpc.AttemptObserver.
func (picked) Attempted(rpc.Attempt) {}

// samples reports whether a call belongs to a trace that is sampled, or may begin one.
func (t *Tracer) samples(ctx context.Context, call *rpc.Call) bool {
	if here := trace.SpanFromContext(ctx).SpanContext(); here.HasTraceID() {
		return here.IsSampled()
	}
	if len(call.Metadata) > 0 { // a gateway has the trace of its client there, and a queue that of the enqueuer
		if parent := parentOf(call.Metadata); parent.IsValid() {
			return parent.IsSampled()
		}
		if enqueuer(call.Metadata).IsSampled() {
			return true
		}
	}
	if call.Spec.Streams() || !t.begins(call.Spec.Name()) {
		return false
	}
	_, served := rpc.InfoFrom(ctx) // the handler's own call was not sampled
	return !served
}

// call makes a call within a span.
func (t *Tracer) call(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
	if !trace.SpanContextFromContext(ctx).IsValid() {
		ctx = w3c.Extract(ctx, carrier(call.Metadata))
	}
	ctx, span := t.tracer.Start(ctx, call.Spec.Name(), startOptions(trace.SpanKindClient, call.Spec.Name(), call.Metadata)...)
	defer end(span)
	if !span.IsRecording() {
		return next(ctx, call)
	}
	call.Metadata = withSpan(ctx, call.Metadata)
	before := call.Attempts
	call.Attempts = &attempts{tracer: t.tracer, ctx: ctx, next: before}
	err := next(ctx, call)
	call.Attempts = before
	if call.Peer != "" {
		span.SetAttributes(nodeKey.String(call.Peer))
	}
	finish(span, err, false)
	return err
}

// attempts makes a span for each attempt at a call and for each wait, unless the first attempt is
// answered: then the span of the call says it all.
type attempts struct {
	tracer trace.Tracer
	ctx    context.Context
	more   atomic.Bool         // there was another outcome
	next   rpc.AttemptObserver // that the call had already; may be nil
}

// Attempted implements rpc.AttemptObserver.
func (a *attempts) Attempted(at rpc.Attempt) {
	if a.next != nil {
		a.next.Attempted(at)
	}
	if at.Outcome == execution.AttemptAnswered && !at.Hedge && !a.more.Load() {
		return
	}
	a.more.Store(true)
	name := "attempt"
	if at.Outcome == execution.AttemptWaited {
		name = "wait"
	}
	_, span := a.tracer.Start(a.ctx, name, trace.WithTimestamp(at.Began), trace.WithAttributes(outcomeKey.String(at.Outcome)))
	if at.Node != "" {
		span.SetAttributes(nodeKey.String(at.Node))
	}
	if at.Owner != "" {
		span.SetAttributes(ownerKey.String(at.Owner))
	}
	if at.Hedge {
		span.SetAttributes(hedgeKey.Bool(true))
	}
	if at.Err != nil {
		span.SetAttributes(reasonKey.String(at.Err.Error()))
	}
	span.End(trace.WithTimestamp(at.Ended))
}
