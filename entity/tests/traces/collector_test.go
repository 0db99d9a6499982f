//go:build process && linux

package traces

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer/consumertest"
	"go.opentelemetry.io/collector/pdata/pcommon"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	"go.opentelemetry.io/collector/receiver/receivertest"

	"github.com/meshnode/meshnode/internal/base/freeport"
)

// waitTimeout limits every wait for a condition.
const waitTimeout = 30 * time.Second

// The protocols of the receiver, as its configuration calls them.
const (
	overHTTP = "http"
	overGRPC = "grpc"
)

// collector is the OpenTelemetry Collector's OTLP receiver. It stores the spans that it receives.
type collector struct {
	url  string
	sink consumertest.TracesSink
}

func startCollector(t *testing.T, protocol string) *collector {
	t.Helper()
	var reserved freeport.Set
	t.Cleanup(reserved.Release)
	port, err := reserved.Reserve(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	addr := port.String()
	factory := otlpreceiver.NewFactory()
	cfg := factory.CreateDefaultConfig()
	given := map[string]any{"protocols": map[string]any{protocol: map[string]any{"endpoint": addr}}}
	if err := confmap.NewFromStringMap(given).Unmarshal(cfg); err != nil {
		t.Fatal(err)
	}
	c := &collector{url: "http://" + addr}
	receiver, err := factory.CreateTraces(t.Context(), receivertest.NewNopSettings(factory.Type()), cfg, &c.sink)
	if err != nil {
		t.Fatal(err)
	}
	if err := receiver.Start(t.Context(), componenttest.NewNopHost()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := receiver.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return c
}

// span is a span received by the collector.
type span struct {
	what   string // node, kind, name, and the outcome of an attempt
	id     string
	parent string
	trace  string
	links  []string
	attrs  pcommon.Map
}

// spans returns the spans received so far.
func (c *collector) spans() (all []span) {
	for _, traces := range c.sink.AllTraces() {
		for _, of := range traces.ResourceSpans().All() {
			node, _ := of.Resource().Attributes().Get("service.instance.id")
			for _, scope := range of.ScopeSpans().All() {
				for _, s := range scope.Spans().All() {
					one := span{
						what: fmt.Sprintf("%s %s %s", node.AsString(), strings.ToLower(s.Kind().String()), s.Name()),
						id:   s.SpanID().String(), parent: s.ParentSpanID().String(), trace: s.TraceID().String(), attrs: s.Attributes(),
					}
					if outcome, ok := s.Attributes().Get("mesh.outcome"); ok {
						one.what += " " + outcome.AsString()
					}
					for _, link := range s.Links().All() {
						one.links = append(one.links, link.SpanID().String())
					}
					all = append(all, one)
				}
			}
		}
	}
	return all
}

// await waits until a span has arrived, and returns it.
func (c *collector) await(t *testing.T, what string) span {
	t.Helper()
	var names []string
	for end := time.Now().Add(waitTimeout); time.Now().Before(end); <-time.After(20 * time.Millisecond) {
		names = nil
		for _, s := range c.spans() {
			if s.what == what {
				return s
			}
			names = append(names, s.what)
		}
	}
	slices.Sort(names)
	t.Fatalf("no span %q has arrived, only\n%s", what, strings.Join(names, "\n"))
	return span{}
}
