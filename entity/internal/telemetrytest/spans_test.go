package telemetrytest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/meshnode/meshnode/internal/call/calltrace"
	"github.com/meshnode/meshnode/internal/call/inbound"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/telemetry"
	"github.com/meshnode/meshnode/rpc"
)

// recorded returns a tracer that samples every call, and the recorder of its spans.
func recorded() (*telemetry.Tracer, *tracetest.SpanRecorder) {
	spans := tracetest.NewSpanRecorder()
	return telemetry.New(telemetry.Config{Provider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))}), spans
}

// Each attempt has a span with its own times, unless the first one is answered.
func TestAttemptsAreSpans(t *testing.T) {
	t.Parallel()
	began := time.Now().Add(-time.Minute)
	answered := calltrace.Attempt{Began: began, Ended: began.Add(time.Second), Outcome: calltrace.Answered, Node: "c"}
	redirected := calltrace.Attempt{Began: began, Ended: began.Add(time.Second), Outcome: calltrace.Redirected, Node: "b", Owner: "c", Err: errors.New("not mine")}
	waited := calltrace.Attempt{Began: began, Ended: began.Add(time.Second), Outcome: calltrace.Waited}
	hedge := answered
	hedge.Hedge = true
	for name, c := range map[string]struct {
		attempts []calltrace.Attempt
		want     [][]attribute.KeyValue // of each span
	}{
		"answered at once": {[]calltrace.Attempt{answered}, nil},
		"redirected": {[]calltrace.Attempt{redirected, answered}, [][]attribute.KeyValue{
			{
				attribute.String("mesh.outcome", "redirected"), attribute.String("mesh.node", "b"),
				attribute.String("mesh.owner", "c"), attribute.String("mesh.reason", "not mine"),
			},
			{attribute.String("mesh.outcome", "answered"), attribute.String("mesh.node", "c")},
		}},
		"waited": {[]calltrace.Attempt{waited}, [][]attribute.KeyValue{{attribute.String("mesh.outcome", "waited")}}},
		"hedged": {[]calltrace.Attempt{hedge}, [][]attribute.KeyValue{{attribute.String("mesh.outcome", "answered"), attribute.String("mesh.node", "c"), attribute.Bool("mesh.hedge", true)}}},
	} {
		tracer, spans := recorded()
		call := &rpc.Call{Spec: inner.Spec()}
		if tracer.Skip(t.Context(), call) {
			t.Errorf("%s: skipped", name)
		}
		_ = tracer.Client(t.Context(), call, func(_ context.Context, call *rpc.Call) error {
			for _, a := range c.attempts {
				outbound.Observer(call).Attempted(a)
			}
			return nil
		})
		got := spans.Ended()
		if len(got) != len(c.want)+1 || outbound.Observer(call) != nil {
			t.Errorf("%s: %d spans, and the observer %v is left", name, len(got), outbound.Observer(call))
			continue
		}
		for i, want := range c.want {
			if span := got[i]; !slices.Equal(span.Attributes(), want) || !span.StartTime().Equal(began) || span.EndTime().Sub(began) != time.Second {
				t.Errorf("%s: %s from %v to %v with %v, want %v", name, span.Name(), span.StartTime(), span.EndTime(), span.Attributes(), want)
			}
		}
	}
}

// A call that an overloaded node rejects and later serves has a span per attempt and per wait.
func TestRejectionsAreSpans(t *testing.T) {
	t.Parallel()
	l := newHarness(t, 0)
	slow := rpc.NewMethod[text, text]("full.Slow", rpc.MethodPolicy(rpc.CallPolicy{Retries: 50}))
	began, release := make(chan struct{}, 2), make(chan struct{})
	var full atomic.Bool
	slow.Handle(l.b, func(ctx context.Context, req *text) (*text, error) {
		if info, _ := rpc.InfoFrom(ctx); full.Swap(true) {
			inbound.Of(info).MarkShed()
			return nil, rpc.Errorf(rpc.ResourceExhausted, "full").After(5 * time.Millisecond)
		}
		defer full.Store(false)
		began <- struct{}{}
		select {
		case <-release:
		case <-ctx.Done():
		}
		return req, ctx.Err()
	})
	answers := make(chan error, 2)
	call := func() {
		_, err := slow.Call(t.Context(), l.a, &text{}, rpc.Peer("b"), rpc.Timeout(testTimeout))
		answers <- err
	}
	go call()
	testkit.Await(t, testTimeout, "the first call", began)
	go call()
	testkit.Eventually(t, testTimeout, "a retry of the second", func() bool { return l.a.Stats()["retries"] > 0 })
	close(release)
	for range 2 {
		if err := testkit.Await(t, testTimeout, "an answer", answers); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	for _, span := range l.spans.Ended() {
		if name := span.Name(); name == "attempt" || name == "wait" {
			got = append(got, name+" "+span.Attributes()[0].Value.AsString())
		}
	}
	if n := len(got); n < 3 || got[0] != "attempt refused" || got[1] != "wait waited" || got[n-1] != "attempt answered" {
		t.Errorf("the spans are %q", got)
	}
}

// A server span records how the call was routed, and includes the wait for its partition.
func TestServerSpans(t *testing.T) {
	t.Parallel()
	const parent = "00-01000000000000000000000000000000-0200000000000000-01"
	for name, c := range map[string]struct {
		info rpc.Info
		want attribute.KeyValue
	}{
		"takeover":   {rpc.Info{Failover: true}, attribute.String("mesh.served_as", "takeover")},
		"spill":      {rpc.Info{Spilled: true}, attribute.String("mesh.served_as", "spill")},
		"repeated":   {rpc.Info{Attempt: 2}, attribute.Int("mesh.attempt", 2)},
		"of a key":   {rpc.Info{Keyed: true, Partition: 7}, attribute.Int("mesh.partition", 7)},
		"of a peer":  {rpc.Info{Caller: rpc.Identity{Name: "b"}}, attribute.String("mesh.caller", "b")},
		"after wait": {rpc.Info{Keyed: true, Waited: time.Second}, attribute.Int("mesh.partition", 0)},
	} {
		tracer, spans := recorded()
		c.info.Method, c.info.Peer = inner.Name(), "b"
		c.info.Metadata = map[string]string{"traceparent": parent, "mesh-enqueued-by": parent}
		ctx, info := rpc.WithInfo(t.Context(), c.info, "")
		_, _ = tracer.Server(ctx, info, nil, func(context.Context, any) (any, error) { return nil, nil })
		got := spans.Ended()
		span := got[len(got)-1]
		if !slices.Contains(span.Attributes(), c.want) || len(span.Links()) != 1 || span.Links()[0].SpanContext.SpanID() != span.Parent().SpanID() {
			t.Errorf("%s: %v, %v", name, span.Attributes(), span.Links())
		}
		if waited := span.EndTime().Sub(span.StartTime()) >= time.Second; waited != (c.info.Waited > 0) || waited != (len(got) == 2) {
			t.Errorf("%s: %d spans from %v to %v", name, len(got), span.StartTime(), span.EndTime())
		}
	}
}
