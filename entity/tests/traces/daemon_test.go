//go:build process && linux

package traces

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// meshnode run traces an HTTP call through to its app, and flushes pending spans on exit.
func TestDaemon(t *testing.T) {
	parents := make(chan string, 100)
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		parents <- r.Header.Get("traceparent")
		_, _ = w.Write([]byte("{}"))
	}))
	defer app.Close()
	for _, one := range []struct {
		receiver, protocol, sampler string
		traced                      bool
	}{
		{overHTTP, "", "", true},
		{overGRPC, "grpc", "parentbased_always_on", true},
		{overHTTP, "http/protobuf", "parentbased_always_off", false},
	} {
		c := startCollector(t, one.receiver)
		n := fixture.StartCluster(t, 1, fixture.Config{
			HTTP:  true,
			Flags: []string{"--name", "d", "--app", app.URL, "--serve", "shop.*"},
			Env: []string{
				"OTEL_BSP_SCHEDULE_DELAY=3600000",
				"OTEL_TRACES_SAMPLER=" + one.sampler,
				"OTEL_EXPORTER_OTLP_PROTOCOL=" + one.protocol,
				"OTEL_EXPORTER_OTLP_ENDPOINT=" + c.url,
			},
		}).Node(0)
		fixture.AwaitMatch(t, "^200", func() string {
			return fixture.ResponseText(fixture.PostJSON(n.URL+"/v1/call/shop.Add?key=alice", "{}"))
		})
		n.Terminate()
		if strings.Contains(n.Log.String(), "trace export failed") {
			t.Error("the node has failed to export a trace")
		}
		parent := <-parents
		if !one.traced {
			if got := c.spans(); len(got) != 0 || parent != "" && !strings.HasSuffix(parent, "-00") {
				t.Errorf("with the sampler %q: %v, and the program gets %q", one.sampler, got, parent)
			}
			continue
		}
		c.await(t, "d server POST /v1/call/{method}")
		c.await(t, "d client shop.Add")
		if served := c.await(t, "d server shop.Add"); !strings.Contains(parent, served.trace+"-"+served.id) {
			t.Errorf("by %q: the program gets %q, want the span %s of %s", one.protocol, parent, served.id, served.trace)
		}
	}
}
