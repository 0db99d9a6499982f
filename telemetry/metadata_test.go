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

// within returns a context with a span that is sampled, or is not.
func within(flags trace.TraceFlags) context.Context {
	return trace.ContextWithSpanContext(context.Background(), trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: flags,
	}))
}

const parent = "00-01000000000000000000000000000000-0200000000000000-01"

// A durable call knows who has enqueued it. One that is made later is no part of the trace.
func TestEnqueue(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ctx  context.Context
		call rpc.DurableCall
		want rpc.Metadata
	}{
		"sampled":     {within(trace.FlagsSampled), rpc.DurableCall{}, rpc.Metadata{"traceparent": parent, "mesh-enqueued-by": parent}},
		"later":       {within(trace.FlagsSampled), rpc.DurableCall{NotBefore: time.Now()}, rpc.Metadata{"mesh-enqueued-by": parent}},
		"not sampled": {within(0), rpc.DurableCall{}, nil},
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

// Log lines name the trace, if there is one to look at.
func TestLogger(t *testing.T) {
	t.Parallel()
	for flags, want := range map[trace.TraceFlags]bool{trace.FlagsSampled: true, 0: false} {
		var out bytes.Buffer
		log := Logger(within(flags), zerolog.New(&out))
		log.Info().Msg("hello")
		Slog(within(flags), slog.New(slog.NewJSONHandler(&out, nil))).Info("hello")
		for line := range strings.Lines(out.String()) {
			got := strings.Contains(line, `"trace_id":"01000000000000000000000000000000"`) && strings.Contains(line, `"span_id":"0200000000000000"`)
			if got != want {
				t.Errorf("with the flags %v: %s", flags, line)
			}
		}
	}
}
