package telemetry

import (
	"context"
	"log/slog"

	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel/trace"
)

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
