package gateway_test

import (
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/gateway/internal/operator"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
)

func TestStatusEndpoints(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 3, gateway.Config{})
		url := l.URLs[1]
		members := testgateway.Decoded[[]admin.MemberInfo](t, l.Send("GET", url+"/v1/members", ""))
		if len(members) != 3 || members[2].Name != "c" || members[2].Serving != "serving" || len(members[2].Boot) != 16 {
			t.Errorf("members %+v", members)
		}
		owners := testgateway.Decoded[[]adminrpc.KeyOwner](t, l.Send("GET", url+"/v1/owner?key=alice&key=bob&n=2", ""))
		_, want := l.Members[0].ClusterTable().Lookup("bob")
		if len(owners) != 2 || len(owners[1].Owners) != 2 || owners[1].Owners[0] != want || owners[1].Key != "bob" {
			t.Errorf("owners %+v; want %s for bob", owners, want)
		}
		if ring := testgateway.Decoded[adminrpc.RingReply](t, l.Send("GET", url+"/v1/ring", "")); len(ring.Shares) != 3 || ring.Node != "b" {
			t.Errorf("ring %+v", ring)
		}
		x := testgateway.Decoded[operator.Explanation](t, l.Send("GET", url+"/v1/explain?key=alice", ""))
		if !x.Agree || len(x.Members) != 3 || len(x.Silent) != 0 || x.Members[0].Owners[0].Name != owners[0].Owners[0] {
			t.Errorf("explanation %+v", x)
		}
		if stats := testgateway.Decoded[map[string]uint64](t, l.Send("GET", url+"/v1/stats", "")); stats["table_changes"] == 0 {
			t.Errorf("stats %v", stats)
		}
		metrics := l.Send("GET", url+"/metrics", "")
		if !strings.Contains(metrics.Text, "\nmeshnode_ready 1\n") || !strings.HasPrefix(metrics.Header.Get("Content-Type"), "text/plain; version=0.0.4") {
			t.Errorf("metrics: %v, %.200s", metrics.Header, metrics.Text)
		}
		const trace = "4bf92f3577b34da6a3ce929d0e0e4736"
		if a := l.Send("POST", url+"/v1/call/cart.Add?peer=c", "{}", "Traceparent", "00-"+trace+"-00f067aa0ba902b7-01"); a.StatusCode != 200 {
			t.Errorf("a traced call: %d %s", a.StatusCode, a.Text)
		}
		for _, format := range []struct{ accept, has string }{
			{"application/openmetrics-text; version=1.0.0", ` # {trace_id="` + trace + `"} `},
			{"application/openmetrics-text; version=1.0.0", "\n# EOF\n"},
			{"application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited", "\x0emeshnode_ready\x12"},
		} {
			a := l.Send("GET", url+"/metrics", "", "Accept", format.accept)
			if !strings.HasPrefix(a.Header.Get("Content-Type"), strings.SplitN(format.accept, ";", 2)[0]) || !strings.Contains(a.Text, format.has) {
				t.Errorf("%s: %v, %.200q", format.accept, a.Header, a.Text)
			}
		}
		if a := l.Send("GET", url+"/", ""); !strings.Contains(a.Text, "POST /v1/call/{method} ") {
			t.Errorf("index: %s", a.Text)
		}
		if a := l.Send("HEAD", url+"/livez", ""); a.StatusCode != 200 || a.Text != "" {
			t.Errorf("HEAD: %d %q", a.StatusCode, a.Text)
		}
	})
}

// An unresponsive member is reported and does not stall the response.
func TestUnresponsiveMember(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 3, gateway.Config{})
		l.Frozen.Store("c")
		defer l.Frozen.Store("")
		began := time.Now()
		got := testgateway.Decoded[operator.Explanation](t, l.Send("GET", l.URLs[0]+"/v1/explain?key=alice", ""))
		if len(got.Silent) != 1 || got.Silent[0].Node != "c" || time.Since(began) >= node.DefaultCallTimeout {
			t.Errorf("after %v, %+v", time.Since(began), got.Silent)
		}
	})
}

// TestReady checks that /readyz gives the reason before the node starts and after it stops.
func TestReady(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 0, gateway.Config{})
		n := l.Build(l.Config("a"))
		url := l.Serve(gateway.New(n, gateway.Config{}))
		if a := l.Send("GET", url+"/readyz", ""); a.StatusCode != 503 || a.Text != "not ready: it was not started\n" {
			t.Errorf("before the start: %d %s", a.StatusCode, a.Text)
		}
		if a := l.Send("POST", url+"/v1/call/mesh.Ping?any", ""); a.StatusCode < 400 {
			t.Errorf("a call before the start: %d %s", a.StatusCode, a.Text)
		}
		if a := l.Send("GET", url+"/metrics", ""); a.StatusCode != 200 || !strings.Contains(a.Text, "\nmeshnode_ready 0\n") {
			t.Errorf("metrics before the start: %d %.200s", a.StatusCode, a.Text)
		}
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		if a := l.Send("GET", url+"/readyz", ""); a.StatusCode != 200 || a.Text != "ready\n" {
			t.Errorf("after the start: %d %s", a.StatusCode, a.Text)
		}
		n.Close()
		if a := l.Send("GET", url+"/readyz", ""); a.StatusCode != 503 || a.Text != "not ready: it has stopped\n" {
			t.Errorf("after the end: %d %s", a.StatusCode, a.Text)
		}
		if a := l.Send("GET", url+"/livez", ""); a.StatusCode != 200 {
			t.Errorf("alive after the end: %d", a.StatusCode)
		}
	})
}
