package telemetrytest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/meshnode/meshnode/internal/call/inbound"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/node/telemetry"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

type text struct{ Text string }

var (
	outer = rpc.NewMethod[text, text]("test.Outer")
	inner = rpc.NewMethod[text, text]("test.Inner")
)

// harness is a cluster of the nodes a and b that records its spans in memory.
type harness struct {
	a, b  *node.Node
	spans *tracetest.SpanRecorder
}

// newHarness starts the nodes. The handler of outer calls inner on node a, which returns the
// baggage in its context.
func newHarness(t *testing.T, ratio float64) *harness {
	t.Helper()
	l := &harness{spans: tracetest.NewSpanRecorder()}
	tracer := telemetry.New(telemetry.Config{Provider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(l.spans)), Ratio: ratio})
	start := func(name string, seeds ...string) *node.Node {
		cfg := node.Config{
			Name: name, Cluster: t.Name(), Seeds: seeds, Profile: membership.Local, Join: node.Join{MinMembers: len(seeds) + 1},
			Interceptors: node.Interceptors{
				Client: []rpc.ClientInterceptor{tracer.Client}, Server: []rpc.ServerInterceptor{tracer.Server}, Skip: tracer.Skip,
			},
		}

		n, err := node.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(n.Close)
		outer.Handle(n, func(ctx context.Context, req *text) (*text, error) { return inner.Call(ctx, n, req, rpc.Peer("a")) })
		inner.Handle(n, func(ctx context.Context, req *text) (*text, error) {
			info, _ := rpc.InfoFrom(ctx)
			if here := trace.SpanContextFromContext(ctx); here.IsSampled() && !strings.Contains(info.Metadata["traceparent"], here.SpanID().String()) {
				return nil, rpc.Errorf(rpc.Internal, "an app would get %q", info.Metadata["traceparent"])
			}
			if req.Text == "fail" {
				return nil, rpc.Errorf(rpc.NotFound, "nothing")
			}
			return &text{baggage.FromContext(ctx).Member("shop").Value()}, nil
		})
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		return n
	}
	l.a = start("a")
	l.b = start("b", l.a.Addr().String())
	testkit.Eventually(t, testTimeout, "a knows b", func() bool {
		_, known := l.a.Members().Find("b")
		return known
	})
	return l
}

// ended returns the spans that have ended, by name and kind.
func (l *harness) ended() map[string]sdktrace.ReadOnlySpan {
	all := make(map[string]sdktrace.ReadOnlySpan)
	for _, span := range l.spans.Ended() {
		all[span.SpanKind().String()+" "+span.Name()] = span
	}
	return all
}

// Spans propagate through nested calls. Baggage does too, even if the call is not sampled.
func TestSpansFollowCalls(t *testing.T) {
	t.Parallel()
	shop, err := baggage.NewMember("shop", "7")
	if err != nil {
		t.Fatal(err)
	}
	bag, err := baggage.New(shop)
	if err != nil {
		t.Fatal(err)
	}
	ctx := baggage.ContextWithBaggage(t.Context(), bag)
	for _, ratio := range []float64{0, -1} {
		l := newHarness(t, ratio)
		got, err := outer.Call(ctx, l.a, &text{}, rpc.Peer("b"))
		if err != nil || got.Text != "7" {
			t.Errorf("the handler finds %v, %v", got, err)
		}
		spans := l.ended()
		if ratio < 0 {
			if len(spans) != 0 {
				t.Errorf("%d spans of a call that is not sampled", len(spans))
			}
			continue
		}
		parent := trace.SpanContext{}
		for _, name := range []string{"client test.Outer", "server test.Outer", "client test.Inner", "server test.Inner"} {
			span := spans[name]
			if span == nil {
				t.Fatalf("no span %q among %v", name, spans)
			}
			if span.Parent().SpanID() != parent.SpanID() || parent.IsValid() && span.SpanContext().TraceID() != parent.TraceID() {
				t.Errorf("%s is a child of %v, want %v", name, span.Parent(), parent)
			}
			parent = span.SpanContext()
		}
		if len(spans) != 4 {
			t.Errorf("%d spans, want 4", len(spans))
		}
	}
}

// A traceparent in metadata sets the trace and the sampling decision. An invalid one is ignored.
func TestParentInMetadata(t *testing.T) {
	t.Parallel()
	l := newHarness(t, -1)
	const id = "4bf92f3577b34da6a3ce929d0e0e4736"
	for parent, want := range map[string]int{
		"00-" + id + "-00f067aa0ba902b7-01": 4, "00-" + id + "-00f067aa0ba902b7-00": 0, "nonsense": 0, "": 0,
	} {
		l.spans.Reset()
		if _, err := outer.Call(t.Context(), l.a, &text{}, rpc.Peer("b"), rpc.WithMetadata("traceparent", parent)); err != nil {
			t.Error(err)
		}
		spans := l.ended()
		if len(spans) != want {
			t.Errorf("%q: %d spans, want %d", parent, len(spans), want)
		}
		for name, span := range spans {
			if span.SpanContext().TraceID().String() != id {
				t.Errorf("%s is in the trace %v", name, span.SpanContext().TraceID())
			}
		}
	}
}

// The span of a non-member client is the parent of the server span.
func TestNonMemberClient(t *testing.T) {
	t.Parallel()
	l := newHarness(t, -1)
	tracer := telemetry.New(telemetry.Config{Provider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(l.spans))})
	client, err := client.Dial(t.Context(), l.a.Addr().String(), client.Config{Interceptors: []rpc.ClientInterceptor{tracer.Client}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := inner.Call(t.Context(), client, &text{}, rpc.Any("")); err != nil {
		t.Fatal(err)
	}
	spans := l.ended()
	from, to := spans["client test.Inner"], spans["server test.Inner"]
	if from == nil || to == nil || to.Parent().SpanID() != from.SpanContext().SpanID() {
		t.Errorf("the spans are %v", spans)
	}
}

// The refusal by which a caller learns that a method deduplicates is not an error.
func TestIDRefusalFailsNoSpan(t *testing.T) {
	t.Parallel()
	l := newHarness(t, 1)
	m := rpc.NewMethod[text, text]("test.Deduplicates")
	h := &rpc.Handler{Spec: m.Spec(), Serve: func(_ context.Context, req any) (any, error) { return req, nil }}
	inbound.Deduplicate(h, time.Now)
	err := l.b.Register(h)
	if err != nil {
		t.Fatal(err)
	}
	tracer := telemetry.New(telemetry.Config{Provider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(l.spans))})
	c, err := client.Dial(t.Context(), l.a.Addr().String(), client.Config{ContactOnly: true, Interceptors: []rpc.ClientInterceptor{tracer.Client}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := m.Call(t.Context(), c, &text{}, rpc.Peer("b")); err != nil {
		t.Fatal(err)
	}
	calls := 0
	for _, span := range l.spans.Ended() {
		if span.Name() != m.Name() || span.SpanKind() != trace.SpanKindClient {
			continue
		}
		if calls++; span.Status().Code == codes.Error {
			t.Errorf("%s failed: %v", span.Name(), span.Status())
		}
	}
	if calls != 3 {
		t.Errorf("%d client spans, want one of the client and two of its contact node", calls)
	}
}

// A caller error fails only the client span. A call at the metadata limit is sent without trace
// context.
func TestErrorsAndFullMetadata(t *testing.T) {
	t.Parallel()
	l := newHarness(t, 0)
	if _, err := inner.Call(t.Context(), l.a, &text{"fail"}, rpc.Peer("b")); !errors.Is(err, rpc.NotFound) {
		t.Error(err)
	}
	spans := l.ended()
	for name, want := range map[string]codes.Code{"client test.Inner": codes.Error, "server test.Inner": codes.Unset} {
		span := spans[name]
		if span == nil || span.Status().Code != want || !slices.Contains(span.Attributes(), attribute.String("rpc.status_code", "NotFound")) {
			t.Errorf("%s: %+v", name, span)
		}
	}
	l.spans.Reset()
	full := make([]rpc.CallOption, 0, wire.MaxPairs+1)
	for i := range wire.MaxPairs {
		full = append(full, rpc.WithMetadata(string(rune('a'+i%26))+string(rune('a'+i/26)), "x"))
	}
	if _, err := inner.Call(t.Context(), l.a, &text{}, append(full, rpc.Peer("b"))...); err != nil {
		t.Error(err)
	}
	if got := len(l.ended()); got != 1 {
		t.Errorf("%d spans, want that of the caller", got)
	}
}

// A panic with a cyclic value inside a span fails only its call.
func TestCyclicPanic(t *testing.T) {
	l := newHarness(t, 1)
	boom := rpc.NewMethod[text, text]("test.Boom")
	boom.Handle(l.a, func(context.Context, *text) (*text, error) {
		self := map[string]any{}
		self["self"] = self
		panic(self)
	})
	if _, err := boom.Call(t.Context(), l.a, nil, rpc.Peer("a")); rpc.CodeOf(err) != rpc.Internal {
		t.Error(err)
	}
}
