package telemetry

import (
	"context"
	"maps"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// The keys of metadata. All but the last are those of the W3C.
const (
	parentKey   = "traceparent"
	stateKey    = "tracestate"
	baggageKey  = "baggage"
	enqueuedKey = "mesh-enqueued-by" // the traceparent of the span that enqueued a durable call
)

// w3c reads and writes metadata.
var w3c = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})

// carrier lets propagators read and write metadata.
type carrier rpc.Metadata

// Get implements propagation.TextMapCarrier.
func (c carrier) Get(key string) string { return c[key] }

// Set implements propagation.TextMapCarrier.
func (c carrier) Set(key, value string) { c[key] = value }

// Keys implements propagation.TextMapCarrier.
func (c carrier) Keys() []string {
	keys := make([]string, 0, len(c))
	for key := range c {
		keys = append(keys, key)
	}
	return keys
}

// parentOf returns the span that metadata name as the parent. It is not valid if there is none.
func parentOf(m rpc.Metadata) trace.SpanContext {
	if m[parentKey] == "" {
		return trace.SpanContext{}
	}
	return trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), carrier(m)))
}

// enqueuer returns the span that enqueued a durable call. It is not valid for other calls.
func enqueuer(m rpc.Metadata) trace.SpanContext {
	if m[enqueuedKey] == "" {
		return trace.SpanContext{}
	}
	return parentOf(rpc.Metadata{parentKey: m[enqueuedKey]})
}

// room is how many bytes of metadata a call may have for its trace to be added. A call must not
// fail because it is traced, and a queue of durable calls takes less than a node.
const room = 32 << 10

// added returns a copy of metadata with what a propagator adds, or m itself if there is no room.
// The map may belong to the program, which may use it again.
func added(ctx context.Context, m rpc.Metadata, by propagation.TextMapPropagator) rpc.Metadata {
	size := 0
	for key, value := range m {
		size += len(key) + len(value)
	}
	if size > room || len(m)+4 >= rpcspec.MaxMetadata {
		return m
	}
	next := maps.Clone(m)
	if next == nil {
		next = make(rpc.Metadata, 1)
	}
	by.Inject(ctx, carrier(next))
	return next
}

// withSpan returns metadata that name the span of ctx as the parent.
func withSpan(ctx context.Context, m rpc.Metadata) rpc.Metadata {
	next := added(ctx, m, propagation.TraceContext{})
	if next[stateKey] != "" && trace.SpanContextFromContext(ctx).TraceState().Len() == 0 {
		delete(next, stateKey) // of another trace
	}
	return next
}

func withBaggage(ctx context.Context, m rpc.Metadata) rpc.Metadata {
	return added(ctx, m, propagation.Baggage{})
}

// Enqueue lets the execution of a durable call know the span that enqueues it. Give it to the
// outbox as Config.OnAdd. The spans of the execution belong to the trace of ctx, unless the call is
// to be made later (rpc.NotBefore): then they begin a trace. Either way they link to the span of
// ctx.
func Enqueue(ctx context.Context, call *rpc.DurableCall) {
	if trace.SpanContextFromContext(ctx).IsSampled() {
		call.Metadata = withSpan(ctx, call.Metadata)
	}
	if !parentOf(call.Metadata).IsSampled() || len(call.Metadata)+2 >= rpcspec.MaxMetadata {
		return
	}
	call.Metadata[enqueuedKey] = call.Metadata[parentKey]
	if !call.NotBefore.IsZero() {
		delete(call.Metadata, parentKey)
		delete(call.Metadata, stateKey)
	}
}
