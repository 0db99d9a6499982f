package telemetry

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel/trace"
)

// spanContext returns a context whose span has the given trace flags.
func spanContext(flags trace.TraceFlags) context.Context {
	return trace.ContextWithSpanContext(context.Background(), trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: flags,
	}))
}

// Log lines carry the trace and span ids only if the span is sampled.
func TestLogger(t *testing.T) {
	t.Parallel()
	for flags, want := range map[trace.TraceFlags]bool{trace.FlagsSampled: true, 0: false} {
		var out bytes.Buffer
		log := Logger(spanContext(flags), zerolog.New(&out))
		log.Info().Msg("hello")
		Slog(spanContext(flags), slog.New(slog.NewJSONHandler(&out, nil))).Info("hello")
		for line := range strings.Lines(out.String()) {
			got := strings.Contains(line, `"trace_id":"01000000000000000000000000000000"`) && strings.Contains(line, `"span_id":"0200000000000000"`)
			if got != want {
				t.Errorf("with the flags %v: %s", flags, line)
			}
		}
	}
}
