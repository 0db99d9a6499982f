package telemetry

import (
	"strings"
	"sync/atomic"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/meshnode/meshnode/rpc"
)

// Config says how calls are traced. The zero value works.
type Config struct {
	// Provider makes the spans. Nil: the global one, which otel.SetTracerProvider sets.
	Provider trace.TracerProvider
	// Ratio is the share of calls outside of any trace that begin one, from 0 to 1. 0 means 1, and
	// a negative Ratio that no call does. The sampler of the provider then decides about those
	// calls. It costs each of them some allocations, so set Ratio where many calls are made outside
	// of traces, and use a provider whose sampler takes all.
	Ratio float64
}

// Tracer makes the spans of calls. Its methods Client and Server are interceptors.
type Tracer struct {
	tracer trace.Tracer
	share  uint64        // of all calls that begin a trace, in units of 1/all
	turn   atomic.Uint64 // calls that might have begun one
}

const all = 1 << 32

// New returns a tracer.
func New(cfg Config) *Tracer {
	if cfg.Provider == nil {
		cfg.Provider = otel.GetTracerProvider()
	}
	t := &Tracer{tracer: cfg.Provider.Tracer("github.com/meshnode/meshnode/telemetry"), share: all}
	if cfg.Ratio != 0 {
		t.share = uint64(min(max(cfg.Ratio, 0), 1) * all)
	}
	return t
}

// begins reports whether a call outside of any trace begins one. Those that the mesh makes for
// itself never do.
func (t *Tracer) begins(method string) bool {
	if t.share < all && (t.share == 0 || spread(t.turn.Add(1)) >= t.share) {
		return false
	}
	return !strings.HasPrefix(method, "mesh.") && !strings.HasPrefix(method, "outbox.")
}

// spread maps consecutive numbers to numbers below all that look random (the finalizer of
// SplitMix64).
func spread(n uint64) uint64 {
	n *= 0x9e3779b97f4a7c15
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return (n ^ n>>31) >> 32
}

// The attributes of spans that OpenTelemetry has no names for.
const (
	nodeKey      = attribute.Key("mesh.node")
	ownerKey     = attribute.Key("mesh.owner")
	outcomeKey   = attribute.Key("mesh.outcome")
	reasonKey    = attribute.Key("mesh.reason")
	hedgeKey     = attribute.Key("mesh.hedge")
	partitionKey = attribute.Key("mesh.partition")
	attemptKey   = attribute.Key("mesh.attempt")
	callerKey    = attribute.Key("mesh.caller")
	servedAsKey  = attribute.Key("mesh.served_as")
)

// startOptions returns what the spans of both sides have in common.
func startOptions(kind trace.SpanKind, method string, m rpc.Metadata) []trace.SpanStartOption {
	opts := []trace.SpanStartOption{
		trace.WithSpanKind(kind), trace.WithAttributes(semconv.RPCSystemNameKey.String("meshnode"), semconv.RPCMethod(method)),
	}
	if by := enqueuer(m); by.IsValid() {
		opts = append(opts, trace.WithLinks(trace.Link{SpanContext: by}))
	}
	return opts
}

// finish records how a call ended. A server's span fails only if the fault is the server's.
func finish(span trace.Span, err error, server bool) {
	if err == nil {
		return
	}
	e := rpc.AsError(err)
	code := e.Code.String()
	span.SetAttributes(semconv.RPCStatusCodeKey.String(code), semconv.ErrorTypeKey.String(code))
	switch e.Code {
	case rpc.Internal, rpc.Unavailable, rpc.DeadlineExceeded, rpc.Unimplemented:
	default:
		if server {
			return
		}
	}
	span.SetStatus(codes.Error, e.Message)
}
