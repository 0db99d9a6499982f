//go:build process

package proctest

import (
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// proxied is a cluster in which each node has a proxy, a gateway and a child app.
type proxied struct {
	*cluster
	scheme string   // of the app's URL
	args   []string // the flags and the command
	addrs  []proxiedAddrs
}

type proxiedAddrs struct{ mesh, proxy, http, app string }

func startProxied(t *testing.T, scheme string, args ...string) *proxied {
	t.Helper()
	c := &proxied{cluster: &cluster{t: t}, scheme: scheme, args: args}
	for range 4 {
		a := freeAddrs(t, 4)
		c.addrs = append(c.addrs, proxiedAddrs{a[0], a[1], a[2], a[3]})
	}
	for i := range 3 {
		c.startNode(i)
	}
	c.waitConverged(3)
	return c
}

// startNode starts node i and waits until it is ready.
func (c *proxied) startNode(i int) *process {
	c.t.Helper()
	at := c.addrs[i]
	args := []string{"--proxy", at.proxy, "--http", at.http, "--app", c.scheme + "://" + at.app, "--bootstrap"}
	if len(c.members) > 0 {
		args = append(args[:len(args)-1], "--join", c.members[0].addr)
	}
	p := start(c.t, fmt.Sprint("node-", i+1), at.mesh, append(args, c.args...)...)
	c.members = append(c.members, p)
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool { return c.ready(i) }, func() string { return p.name + " is not ready" })
	return p
}

func (c *proxied) ready(i int) bool {
	client := http.Client{Timeout: testkit.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + c.addrs[i].http + "/readyz")
	return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}

// npmApp returns the path of a script in the folder apps, where npm has installed its packages.
func npmApp(t *testing.T, script string) string {
	t.Helper()
	dir := os.Getenv("PROCTEST_APPS")
	if dir == "" {
		t.Fatal("this test needs packages from npm: run .ci/run apps")
	}
	return filepath.Join(dir, script)
}

// TestAppsExpressSession increments a counter in each of 30 sessions, before and after a join.
// Requests pass through a TLS terminator that balances over all proxies.
func TestAppsExpressSession(t *testing.T) {
	c := startProxied(t, "http", "--affinity", "cookie:mesh", "--trusted-proxies", "127.0.0.0/8", "--", "node", npmApp(t, "session.js"))
	var turn, proxies atomic.Int64
	proxies.Store(3)
	front := httptest.NewTLSServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", c.addrs[turn.Add(1)%proxies.Load()].proxy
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
	c.startNode(3)
	proxies.Store(4)
	visit(17)
	if len(nodes) < 3 {
		t.Errorf("sessions are on %v only", nodes)
	}
	t.Logf("express-session: %d requests through a join, 0 failed", turn.Load())
}

func TestAppsMCP(t *testing.T) {
	startProxied(t, "http", "--affinity", "header:Mcp-Session-Id", "--", "node", npmApp(t, "mcp.js")).useThroughJoin("mcp")
}

func TestAppsGRPC(t *testing.T) {
	startProxied(t, "h2c", "--route", "header:X-User", "--", "node", npmApp(t, "grpc.js")).useThroughJoin("grpc")
}

// useThroughJoin runs the app's own client library against the three proxies while a node joins.
func (c *proxied) useThroughJoin(kind string) {
	t := c.t
	client := &process{name: kind + " client", log: &testkit.Log{}, done: make(chan struct{})}
	client.cmd = exec.Command("node", npmApp(t, "client.js"), kind, c.addrs[0].proxy, c.addrs[1].proxy, c.addrs[2].proxy)
	client.cmd.Stdout, client.cmd.Stderr = client.log, client.log
	stdin, err := client.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	client.launch(t)
	rounds := func() int { return strings.Count(client.log.String(), "round\n") }
	awaitRounds := func() {
		want := rounds() + 3
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return rounds() >= want }, func() string { return "the client is stuck or has failed" })
	}
	awaitRounds()
	c.startNode(3)
	c.waitConverged(4)
	awaitRounds()
	_ = stdin.Close()
	if status := client.waitExit(t); status != 0 {
		t.Fatalf("the client exited with status %d", status)
	}
	t.Logf("%s: %d rounds of 12 users through a join, 0 failed", kind, rounds())
}
