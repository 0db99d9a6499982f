//go:build process && linux && long

package proxy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/http/httputil"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// npmApp returns the path of a script in testdata, whose packages are installed.
func npmApp(t *testing.T, script string) string {
	return filepath.Join(fixture.NpmProject(t, "tests/proxy/testdata"), script)
}

// TestAppsExpressSession increments a counter in each of 30 sessions, before and after a join.
// Requests pass through a TLS terminator that balances over all proxies.
func TestAppsExpressSession(t *testing.T) {
	c := startProxied(t, "http", []string{"node", npmApp(t, "session.js")}, "--affinity", "cookie:mesh", "--trusted-proxies", "127.0.0.0/8")
	var turn, proxies atomic.Int64
	proxies.Store(3)
	front := httptest.NewTLSServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", c.proxies[turn.Add(1)%proxies.Load()]
		r.SetXForwarded()
	}})
	defer front.Close()
	var browsers []*http.Client
	counts, nodes := map[*http.Client]int{}, map[string]bool{}
	visit := func(newBrowsers int) {
		for range newBrowsers {
			jar, _ := cookiejar.New(nil)
			browsers = append(browsers, &http.Client{Transport: front.Client().Transport, Jar: jar})
		}
		for range 3 {
			for _, browser := range browsers {
				resp, err := browser.Post(front.URL+"/count", "text/plain", nil)
				if err != nil {
					t.Fatal(err)
				}
				body, _ := io.ReadAll(resp.Body)
				_ = resp.Body.Close()
				if counts[browser]++; string(body) != fmt.Sprint(counts[browser]) {
					t.Fatalf("%s %q; want %d", resp.Status, body, counts[browser])
				}
				nodes[resp.Header.Get("Mesh-Node")] = true
			}
		}
	}
	visit(13)
	c.add()
	proxies.Store(4)
	visit(17)
	if len(nodes) < 3 {
		t.Errorf("sessions are on %v only", nodes)
	}
	t.Logf("express-session: %d requests through a join, 0 failed", turn.Load())
}

func TestAppsMCP(t *testing.T) {
	startProxied(t, "http", []string{"node", npmApp(t, "mcp.js")}, "--affinity", "header:Mcp-Session-Id").useThroughJoin("mcp")
}

func TestAppsGRPC(t *testing.T) {
	startProxied(t, "h2c", []string{"node", npmApp(t, "grpc.js")}, "--route", "header:X-User").useThroughJoin("grpc")
}

// useThroughJoin runs the app's own client library against the three proxies while a node joins.
func (c *proxied) useThroughJoin(kind string) {
	t := c.T
	cmd := exec.Command("node", npmApp(t, "client.js"), kind, c.proxies[0], c.proxies[1], c.proxies[2])
	stdin, err := cmd.StdinPipe()
	fixture.Must(t, err)
	client := fixture.Launch(t, kind+" client", cmd)
	rounds := func() int { return strings.Count(client.Log.String(), "round\n") }
	awaitRounds := func() {
		want := rounds() + 3
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return rounds() >= want }, func() string { return "the client is stuck or has failed" })
	}
	awaitRounds()
	c.add()
	c.AwaitConverged()
	awaitRounds()
	_ = stdin.Close()
	if status := client.Wait(); status != 0 {
		t.Fatalf("the client exited with status %d", status)
	}
	t.Logf("%s: %d rounds of 12 users through a join, 0 failed", kind, rounds())
}
