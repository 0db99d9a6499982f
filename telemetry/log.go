package telemetry

import (
	"context"
	"log/slog"

	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel/trace"
)

// Logger returns a logger whose lines have the ids of the trace and the span of ctx, as trace_id
// and span_id. If the call is not sampled, it returns log.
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
