package telemetry

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/meshnode/meshnode/rpc"
)

// Server is the interceptor for the calls that a node serves.
func (t *Tracer) Server(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
	if len(info.Metadata) == 0 && info.Peer != "" { // most calls: a member that traces says so
		return next(ctx, req)
	}
	ctx = w3c.Extract(ctx, carrier(info.Metadata))
	parent := trace.SpanContextFromContext(ctx)
	if parent.IsValid() && !parent.IsSampled() {
		return next(ctx, req)
	}
	if !parent.IsValid() && (info.Peer != "" || !t.begins(info.Method)) {
		return next(ctx, req)
	}
	return t.serve(ctx, info, req, next)
}

// serve serves a call within a span, which begins when the call began to wait for its partition.
func (t *Tracer) serve(ctx context.Context, info *rpc.Info, req any, next rpc.ServerHandler) (any, error) {
	now := time.Now()
	began := trace.WithTimestamp(now.Add(-info.Waited))
	ctx, span := t.tracer.Start(ctx, info.Method, append(startOptions(trace.SpanKindServer, info.Method, info.Metadata), began)...)
	defer end(span)
	if !span.IsRecording() {
		return next(ctx, req)
	}
	if info.Waited > 0 {
		_, wait := t.tracer.Start(ctx, "wait", began)
		wait.End(trace.WithTimestamp(now))
	}
	if info.Keyed {
		span.SetAttributes(partitionKey.Int64(int64(info.Partition)))
	}
	if info.Caller.Name != "" {
		span.SetAttributes(callerKey.String(info.Caller.Name))
	}
	if info.Attempt > 0 {
		span.SetAttributes(attemptKey.Int(info.Attempt))
	}
	switch {
	case info.Failover:
		span.SetAttributes(servedAsKey.String("takeover"))
	case info.Spilled:
		span.SetAttributes(servedAsKey.String("spill"))
	}
	// Whoever hands the call on to a program, with its metadata, hands on this span.
	info.Metadata = withSpan(ctx, info.Metadata)
	reply, err := next(ctx, req)
	finish(span, err, true)
	return reply, err
}

// end ends a span. If End itself were deferred, it would print the value of a panic, and overflow
// the stack if that contains itself.
func end(span trace.Span) { span.End() }
