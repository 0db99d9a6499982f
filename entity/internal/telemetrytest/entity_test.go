package telemetrytest

import (
	"slices"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/telemetry"
	"github.com/meshnode/meshnode/rpc"
)

// The attributes of an entity's span.
const (
	runsKey         = attribute.Key("mesh.entity.runs")
	deduplicatedKey = attribute.Key("mesh.entity.deduplicated")
	loadKey         = attribute.Key("mesh.entity.load_ms")
	commitKey       = attribute.Key("mesh.entity.commit_ms")
	participantsKey = attribute.Key("mesh.entity.participants")
)

// storeRoundTrip is the duration of each operation of a counters' store.
const storeRoundTrip = 20 * time.Millisecond

// counters is a traced node with a durable kind. Add increments a counter. Send sends an Add
// with the given delay.
type counters struct {
	*node.Node
	add    entity.Method[int, struct{}, int]
	send   entity.Method[int, time.Duration, struct{}]
	faults *faultstore.Store
	spans  *tracetest.SpanRecorder
}

func providerOf(spans *tracetest.SpanRecorder) trace.TracerProvider {
	return sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
}

// tracedCluster returns a cluster that samples every call into spans.
func tracedCluster(t *testing.T, spans *tracetest.SpanRecorder) *testcluster.Cluster[node.Config, *node.Node] {
	tracer := telemetry.New(telemetry.Config{Provider: providerOf(spans)})
	return testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
		return node.Config{Name: h.Name, Cluster: node.DefaultCluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Interceptors: node.Interceptors{
			Client: []rpc.ClientInterceptor{tracer.Client}, Server: []rpc.ServerInterceptor{tracer.Server}, Step: tracer.Server, Skip: tracer.Skip,
		}}
	})
}

func startCounters(t *testing.T) *counters {
	spans := tracetest.NewSpanRecorder()
	cluster := tracedCluster(t, spans)
	kind := entity.New[int]("counter")
	c := &counters{
		add: entity.NewMethod[struct{}, int](kind, "Add"), send: entity.NewMethod[time.Duration, struct{}](kind, "Send"),
		faults: faultstore.New(store.NewMemory(), 1), spans: spans,
	}
	c.faults.Set(faultstore.Faults{Latency: storeRoundTrip / 2})
	c.Node = cluster.Build(cluster.Config("a"))
	host := entity.NewHost(c.Node, entity.WithStore(c.faults))
	c.add.Handle(host, func(_ *entity.Context, count *int, _ *struct{}) (*int, error) {
		*count++
		return count, nil
	})
	c.send.Handle(host, func(ctx *entity.Context, _ *int, delay *time.Duration) (*struct{}, error) {
		var opts []rpc.CallOption
		if *delay > 0 {
			opts = append(opts, rpc.After(*delay))
		}
		_, err := c.add.Send(ctx, nil, "receiver", &struct{}{}, opts...)
		return nil, err
	})
	if err := cluster.Launch(c.Node); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second) // until the node has read the store's clock
	return c
}

// lastServed returns the latest server span of a method.
func (c *counters) lastServed(t *testing.T, method string) sdktrace.ReadOnlySpan {
	t.Helper()
	for _, span := range slices.Backward(c.spans.Ended()) {
		if span.SpanKind() == trace.SpanKindServer && span.Name() == method {
			return span
		}
	}
	t.Fatalf("%s has no server span", method)
	return nil
}

func TestSpansDescribeTransactions(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := startCounters(t)
		for _, step := range []struct {
			name, id       string
			readOnly       time.Duration // how long the store rejects commits
			runs           int64
			deduplicated   bool
			loads, commits time.Duration // round trips; the waits may include part of one more
		}{
			{"first call", "1", 0, 1, false, 2, 1}, // it loads its result and the state
			{"state in memory", "2", 0, 1, false, 1, 1},
			{"duplicate", "2", 0, 0, true, 1, 0},
			{"failed commit", "3", 2 * storeRoundTrip, 2, false, 3, 2},
		} {
			c.faults.Set(faultstore.Faults{Latency: storeRoundTrip / 2, ReadOnly: step.readOnly > 0})
			time.AfterFunc(step.readOnly, func() { c.faults.Set(faultstore.Faults{Latency: storeRoundTrip / 2}) })
			if _, err := c.add.Call(t.Context(), c.Node, "key", &struct{}{}, rpc.IdempotencyKey(step.id)); err != nil {
				t.Fatalf("%s: %v", step.name, err)
			}
			got := attribute.NewSet(c.lastServed(t, c.add.Name()).Attributes()...)
			value := func(key attribute.Key) attribute.Value { v, _ := got.Value(key); return v }
			roundTrips := func(key attribute.Key) time.Duration {
				return time.Duration(value(key).AsFloat64()+0.5) * time.Millisecond / storeRoundTrip
			}
			if value(runsKey).AsInt64() != step.runs || value(deduplicatedKey).AsBool() != step.deduplicated ||
				roundTrips(loadKey) != step.loads || roundTrips(commitKey) != step.commits {
				t.Errorf("%s, want %+v", got.Encoded(attribute.DefaultEncoder()), step)
			}
		}
	})
}

// A message links to the span of its sender. Unless it is delayed, it is also in that trace.
func TestMessagesContinueTraces(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := startCounters(t)
		for _, delay := range []time.Duration{0, time.Second} {
			if _, err := c.send.Call(t.Context(), c.Node, "sender", &delay); err != nil {
				t.Fatal(err)
			}
			time.Sleep(delay + time.Second)
			sender, receiver := c.lastServed(t, c.send.Name()).SpanContext(), c.lastServed(t, c.add.Name())
			if links := receiver.Links(); len(links) != 1 || links[0].SpanContext.SpanID() != sender.SpanID() {
				t.Errorf("delay %v: links %v, want one to %v", delay, links, sender.SpanID())
			}
			if same := receiver.SpanContext().TraceID() == sender.TraceID(); same != (delay == 0) {
				t.Errorf("delay %v: in the sender's trace: %v", delay, same)
			}
		}
	})
}
