package telemetry

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel/trace"

	"github.com/meshnode/meshnode/rpc"
)

// spanContext returns a context whose span has the given trace flags.
func spanContext(flags trace.TraceFlags) context.Context {
	return trace.ContextWithSpanContext(context.Background(), trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: flags,
	}))
}

const parent = "00-01000000000000000000000000000000-0200000000000000-01"

// A durable call records the enqueuing span. A delayed call does not join its trace.
func TestEnqueue(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ctx  context.Context
		call rpc.DurableCall
		want rpc.Metadata
	}{
		"sampled":     {spanContext(trace.FlagsSampled), rpc.DurableCall{}, rpc.Metadata{"traceparent": parent, "mesh-enqueued-by": parent}},
		"later":       {spanContext(trace.FlagsSampled), rpc.DurableCall{NotBefore: time.Now()}, rpc.Metadata{"mesh-enqueued-by": parent}},
		"not sampled": {spanContext(0), rpc.DurableCall{}, nil},
		"no trace":    {t.Context(), rpc.DurableCall{Metadata: rpc.Metadata{"a": "b"}}, rpc.Metadata{"a": "b"}},
		"by a gateway": {
			t.Context(),
			rpc.DurableCall{Metadata: rpc.Metadata{"traceparent": parent}},
			rpc.Metadata{"traceparent": parent, "mesh-enqueued-by": parent},
		},
	} {
		Enqueue(c.ctx, &c.call)
		if len(c.call.Metadata) != len(c.want) {
			t.Errorf("%s: %v, want %v", name, c.call.Metadata, c.want)
		}
		for key, value := range c.want {
			if c.call.Metadata[key] != value {
				t.Errorf("%s: %s is %q, want %q", name, key, c.call.Metadata[key], value)
			}
		}
	}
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
