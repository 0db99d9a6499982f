//go:build process && linux

package traces

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/telemetry"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

type order struct {
	Item string `json:"item"`
	To   string `json:"to"` // the key of the parcel
}

var (
	orderMethod = rpc.NewMethod[order, order]("shop.Order")
	shipMethod  = rpc.NewMethod[order, order]("shop.Ship")
)

// member is a node with a tracer provider.
type member struct {
	*node.Node
	provider *sdktrace.TracerProvider
}

// start starts a node that exports spans to c. Its order handler sends a parcel message.
func start(t *testing.T, c *collector, cfg node.Config, prepare func(n *node.Node)) *member {
	t.Helper()
	exporter, err := otlptracehttp.New(t.Context(), otlptracehttp.WithEndpointURL(c.url+"/v1/traces"))
	if err != nil {
		t.Fatal(err)
	}
	m := &member{provider: sdktrace.NewTracerProvider(
		sdktrace.WithSyncer(exporter), sdktrace.WithResource(resource.NewSchemaless(attribute.String("service.instance.id", cfg.Name))),
	)}
	t.Cleanup(func() { _ = m.provider.Shutdown(context.Background()) })
	tracer := telemetry.New(telemetry.Config{Provider: m.provider})
	cfg.Cluster = t.Name()
	cfg.Interceptors = node.Interceptors{Client: []rpc.ClientInterceptor{tracer.Client}, Server: []rpc.ServerInterceptor{tracer.Server}}
	if m.Node, err = node.New(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Close)
	prepare(m.Node)
	if !cfg.Observer {
		m.serve()
	}
	if err := m.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *member) serve() {
	orderMethod.Handle(m, func(ctx context.Context, req *order) (*order, error) {
		_, err := shipMethod.Send(ctx, m, req, rpc.Key(req.To))
		return req, err
	})
	shipMethod.Handle(m, func(_ context.Context, req *order) (*order, error) { return req, nil })
}

// lossyNetwork is a network that can be switched to drop packets, so that a node's view of the
// cluster goes stale.
type lossyNetwork struct {
	transport.Network
	dropping atomic.Bool
}

func (d *lossyNetwork) ListenPacket(ctx context.Context, addr string) (net.PacketConn, error) {
	conn, err := d.Network.ListenPacket(ctx, addr)
	return &lossyConn{conn, d}, err
}

type lossyConn struct {
	net.PacketConn
	of *lossyNetwork
}

func (c *lossyConn) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		n, from, err := c.PacketConn.ReadFrom(p)
		if err != nil || !c.of.dropping.Load() {
			return n, from, err
		}
	}
}

// A single trace must span the HTTP request, the forward from a stale owner to the current one, and
// the message that the handler sends.
func TestOneTrace(t *testing.T) {
	c := startCollector(t, overHTTP)
	a := start(t, c, node.Config{Name: "a"}, func(n *node.Node) { entity.NewHost(n, entity.WithStore(store.NewMemory())) })
	seeds := []string{a.Addr().String()}
	b := start(t, c, node.Config{Name: "b", Seeds: seeds}, func(n *node.Node) { _ = n.SetNodeServing(false) })
	network := &lossyNetwork{Network: transport.System()}
	g := start(t, c, node.Config{Name: "g", Seeds: seeds, Observer: true, Network: network}, func(*node.Node) {})
	testkit.Eventually(t, waitTimeout, "the gateway knows a and b", func() bool {
		_, known := g.Members().Find("b")
		return known && g.TableOf("shop").Len() == 1
	})
	network.dropping.Store(true)
	if err := b.SetNodeServing(true); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, waitTimeout, "b owns keys", func() bool { return a.TableOf("shop").Len() == 2 && b.TableOf("shop").Len() == 2 })
	keyOf := func(owner string) string {
		for i := 0; ; i++ {
			if _, name := a.TableOf("shop").Lookup(fmt.Sprint("key-", i)); name == owner {
				return fmt.Sprint("key-", i)
			}
		}
	}

	w3c := propagation.TraceContext{}
	server := httptest.NewServer(otelhttp.NewHandler(gateway.New(g.Node, gateway.Config{}), "",
		otelhttp.WithTracerProvider(g.provider), otelhttp.WithPropagators(w3c)))
	defer server.Close()
	const trace, browser = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+"/v1/call/shop.Order?key="+keyOf("b"),
		strings.NewReader(`{"item":"tea","to":"`+keyOf("a")+`"}`))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("traceparent", "00-"+trace+"-"+browser+"-01")
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusOK || resp.Header.Get("Mesh-Node") != "b" {
		t.Fatalf("%s by %s", resp.Status, resp.Header.Get("Mesh-Node"))
	}

	ids := map[string]string{"browser": browser}
	for _, want := range []struct{ what, parent, link string }{
		{"g server POST /v1/call/{method}", "browser", ""},
		{"g client shop.Order", "g server POST /v1/call/{method}", ""},
		{"g internal attempt redirected", "g client shop.Order", ""},
		{"g internal attempt answered", "g client shop.Order", ""},
		{"b server shop.Order", "g client shop.Order", ""},
		{"b client mesh.queue.Add", "b server shop.Order", ""},
		{"a server mesh.queue.Add", "b client mesh.queue.Add", ""},
		{"a client shop.Ship", "a server mesh.queue.Add", "a server mesh.queue.Add"},
		{"a server shop.Ship", "a client shop.Ship", "a server mesh.queue.Add"},
	} {
		got := c.await(t, want.what)
		ids[want.what] = got.id
		if got.trace != trace || got.parent != ids[want.parent] {
			t.Errorf("%s is a child of %s in the trace %s, want %s (%s) in %s", want.what, got.parent, got.trace, ids[want.parent], want.parent, trace)
		}
		if want.link != "" && (len(got.links) != 1 || got.links[0] != ids[want.link]) {
			t.Errorf("%s links to %v, want %s (%s)", want.what, got.links, ids[want.link], want.link)
		}
	}
	redirect := c.await(t, "g internal attempt redirected")
	asked, _ := redirect.attrs.Get("mesh.node")
	owner, _ := redirect.attrs.Get("mesh.owner")
	if asked.AsString() != "a" || owner.AsString() != "b" {
		t.Errorf("%s has named %s, want a and b", asked.AsString(), owner.AsString())
	}
}
