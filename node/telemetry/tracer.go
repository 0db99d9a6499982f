package telemetry

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"

	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/meshnode/meshnode/rpc"
)

// Config configures a Tracer. The zero value is valid.
type Config struct {
	// Provider creates the spans. Nil means the global provider (see otel.SetTracerProvider).
	Provider trace.TracerProvider
	// Ratio is the fraction, up to 1, of calls without a parent span that start a trace. Zero means
	// 1, and a negative value means none. Built-in methods, and a node's own streams and nested
	// calls, never do. The provider's sampler then runs for each selected call, which allocates. At
	// high call rates, set Ratio and use an always-on sampler.
	Ratio float64
}

// Tracer records spans for calls. Its methods Client and Server are interceptors.
type Tracer struct {
	tracer    trace.Tracer
	threshold uint64        // Config.Ratio times ratioScale
	counter   atomic.Uint64 // sampling decisions so far
}

const ratioScale = 1 << 32

// New returns a tracer.
func New(cfg Config) *Tracer {
	if cfg.Provider == nil {
		cfg.Provider = otel.GetTracerProvider()
	}
	t := &Tracer{tracer: cfg.Provider.Tracer("github.com/meshnode/meshnode/node/telemetry"), threshold: ratioScale}
	if cfg.Ratio != 0 {
		t.threshold = uint64(min(max(cfg.Ratio, 0), 1) * ratioScale)
	}
	return t
}

// sampleRoot decides whether a call without a parent span starts a trace. Built-in methods never
// do.
func (t *Tracer) sampleRoot(method string) bool {
	if t.threshold < ratioScale && (t.threshold == 0 || mix(t.counter.Add(1)) >= t.threshold) {
		return false
	}
	return !strings.HasPrefix(method, "mesh.")
}

// mix hashes consecutive numbers to pseudo-random values below ratioScale, using the SplitMix64
// finalizer.
func mix(n uint64) uint64 {
	n *= 0x9e3779b97f4a7c15
	n = (n ^ n>>30) * 0xbf58476d1ce4e5b9
	n = (n ^ n>>27) * 0x94d049bb133111eb
	return (n ^ n>>31) >> 32
}

// Span attributes that have no OpenTelemetry semantic convention.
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

	runsKey         = attribute.Key("mesh.entity.runs")
	deduplicatedKey = attribute.Key("mesh.entity.deduplicated")
	loadKey         = attribute.Key("mesh.entity.load_ms")
	commitKey       = attribute.Key("mesh.entity.commit_ms")
	participantsKey = attribute.Key("mesh.entity.participants")
)

// startOptions returns the options common to client and server spans.
func startOptions(kind trace.SpanKind, method string, m map[string]string) []trace.SpanStartOption {
	opts := []trace.SpanStartOption{
		trace.WithSpanKind(kind), trace.WithAttributes(systemKey.String("meshnode"), methodKey.String(method)),
	}
	if by := sender(m); by.IsValid() {
		opts = append(opts, trace.WithLinks(trace.Link{SpanContext: by}))
	}
	return opts
}

// recordError records a call's error, if any, on its span. A server span gets the error status only
// for codes that indicate a server fault.
func recordError(span trace.Span, err error, server bool) {
	if err == nil {
		return
	}
	e := rpc.AsError(err)
	code := e.Code.String()
	span.SetAttributes(statusCodeKey.String(code), errorTypeKey.String(code))
	switch e.Code {
	case rpc.Internal, rpc.Unavailable, rpc.DeadlineExceeded, rpc.Unimplemented:
	default:
		if server {
			return
		}
	}
	span.SetStatus(codes.Error, e.Message)
}

// Logger returns log with the fields trace_id and span_id of the span in ctx. If that span is not
// sampled, it returns log unchanged.
func Logger(ctx context.Context, log zerolog.Logger) zerolog.Logger {
	span := trace.SpanContextFromContext(ctx)
	if !span.IsSampled() {
		return log
	}
	return log.With().Stringer("trace_id", span.TraceID()).Stringer("span_id", span.SpanID()).Logger()
}

// Slog is Logger for log/slog.
func Slog(ctx context.Context, log *slog.Logger) *slog.Logger {
	span := trace.SpanContextFromContext(ctx)
	if !span.IsSampled() {
		return log
	}
	return log.With("trace_id", span.TraceID().String(), "span_id", span.SpanID().String())
}

// The attributes of OpenTelemetry's semantic conventions 1.45.0. An import of their package would force its version on all users.
const (
	systemKey     = attribute.Key("rpc.system.name")
	methodKey     = attribute.Key("rpc.method")
	statusCodeKey = attribute.Key("rpc.status_code")
	errorTypeKey  = attribute.Key("error.type")
)
