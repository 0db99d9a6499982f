//go:build process && linux

package operate

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/transport"
)

var (
	countMethod = rpc.NewMethod[int, int]("counter.Add") // of a durable entity
	plainMethod = rpc.NewMethod[int, int]("plain.Do")
)

const (
	operatedNodes, operatedKeys = 5, 500
	shopPolicy                  = "rules:\n- {callers: shop, methods: [counter.Add, plain.*]}\n"
	operatedConfig              = `
join: %[2]s
bootstrap-expect: 5
gossip-key: "@%[1]s/0.key"
tls-ca: %[1]s/ca.crt
http-token: "@%[1]s/tokens"
policy: %[1]s/policy.yaml
store: builtin
app: %[3]s
entity: counter
serve: plain.*
`
)

// operated is a cluster that is set up as in production. The test's process is its app and its client.
type operated struct {
	*fixture.Cluster
	dir, config string
	addrs       []string // of the nodes
	shop        *client.Client

	calls, failed, plainCalls, plainRuns, increments atomic.Int64
}

// A cluster under load gets new keys, certificates, tokens and a new policy. Each member is drained,
// upgraded from fixture.Baseline, and rolled back. In the short form, one member restarts twice instead.
func TestOperateWithoutDowntime(t *testing.T) {
	current := fixture.Meshnode(t)
	previous := current
	if testkit.Size(false, true) {
		previous = fixture.Checkout(t, fixture.Baseline) + "/meshnode"
	}
	o := startOperated(t, previous)
	stop, began := o.load(testkit.Size(500, 2000)), time.Now()
	o.rotateKey(1)
	o.roll(current, "v2", previous != current)
	o.rotateKey(2)
	for _, p := range o.Nodes() {
		o.cli("drain", p.Name)
		fixture.AwaitMatch(t, p.Name+` .* cordoned .* 0\.0 ?%`, func() string { return o.cli("members") })
		o.cli("uncordon", p.Name)
		o.AwaitConverged()
	}
	o.reloadFiles()
	o.roll(previous, "v1", previous != current)
	stop()
	t.Logf("%d calls at %.0f/s, %d failed; %s holds %d MiB", o.calls.Load(), float64(o.calls.Load())/time.Since(began).Seconds(), o.failed.Load(),
		o.Node(1).Name, o.Node(1).Resident()>>10)
	if o.plainRuns.Load() != o.plainCalls.Load() {
		t.Errorf("%d plain calls ran %d times", o.plainCalls.Load(), o.plainRuns.Load())
	}
	var sum int64
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { // messages may be pending
		sum = 0
		for _, key := range fixture.Keys(operatedKeys) {
			count, err := countMethod.Call(t.Context(), o.shop, new(0), rpc.Key(key))
			fixture.Must(t, err)
			sum += int64(*count)
		}
		return sum == o.increments.Load()
	}, func() string { return fmt.Sprintf("the counters add up to %d; want %d", sum, o.increments.Load()) })
}

func startOperated(t *testing.T, binary string) *operated {
	o := &operated{Cluster: fixture.NewCluster(t, fixture.Config{}), dir: t.TempDir(), addrs: fixture.FreeAddrs(t, operatedNodes)}
	app := httptest.NewServer(o)
	t.Cleanup(app.Close)
	for _, args := range []string{"ca", "issue n0 n1 n2 n3 n4", "issue --client shop", "issue --client ops --role admin"} {
		fixture.MustExecute(t, fixture.Meshnode(t), append(strings.Fields("cert "+args), "--dir", o.dir)...)
	}
	fixture.MustExecute(t, fixture.Meshnode(t), "keygen", "--out", o.path("0.key"))
	seeds := strings.Join(o.addrs, ",")
	o.config = fmt.Sprintf(operatedConfig, o.dir, seeds, app.URL)
	o.write("config.yaml", o.config)
	o.write("policy.yaml", shopPolicy)
	o.write("tokens", "call web first-0123456789abcdef")
	o.Cluster.Config = fixture.Config{Binary: binary, HTTP: true, OwnSeeds: true, TLS: o.tlsOf("ops")}
	for i, addr := range o.addrs {
		o.AddWith(func(n *fixture.Node) {
			n.Name = fmt.Sprint("n", i)
			n.Addr = addr
			n.Flags = []string{"--profile", "lan", "--config", o.path("config.yaml"), "--data-dir", n.Dir, "--app-version", "v1"}
			n.Flags = append(n.Flags, "--tls-cert", o.path(n.Name+".crt"), "--tls-key", o.path(n.Name+".key"))
		})
	}
	o.AwaitConverged()
	o.cli("store", "init")
	var err error
	o.shop, err = client.Dial(t.Context(), seeds, client.Config{TLS: o.tlsOf("shop"), Timeout: testkit.TargetTimeout(20 * time.Second)})
	fixture.Must(t, err)
	t.Cleanup(o.shop.Close)
	return o
}

// ServeHTTP is the app.
func (o *operated) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	switch r.URL.Path {
	case "/plain.Do":
		fmt.Fprint(w, o.plainRuns.Add(1))
	case "/counter.Add":
		var call struct{ State, Request int }
		_ = json.NewDecoder(r.Body).Decode(&call) // the final sum shows a failure
		fmt.Fprintf(w, `{"state":%d,"reply":%[1]d}`, call.State+call.Request)
	default:
		http.NotFound(w, r)
	}
}

func (o *operated) path(name string) string { return filepath.Join(o.dir, name) }

func (o *operated) write(name, text string) {
	fixture.Must(o.T, os.WriteFile(o.path(name), []byte(text), 0o600))
}

func (o *operated) tlsOf(name string) *transport.TLS {
	security, err := transport.NewTLS(transport.TLSConfig{Load: transport.CredentialFiles(o.path(name+".crt"), o.path(name+".key"), o.path("ca.crt"))})
	fixture.Must(o.T, err)
	return security
}

func (o *operated) asOperator(args ...string) []string {
	return append(args, "--addr", o.addrs[0], "--tls-ca", o.path("ca.crt"), "--tls-cert", o.path("ops.crt"), "--tls-key", o.path("ops.key"))
}

func (o *operated) cli(args ...string) string {
	o.T.Helper()
	return fixture.MustExecute(o.T, fixture.Meshnode(o.T), o.asOperator(args...)...)
}

// load makes up to rate calls per second. Of 40, 8 go to a plain method that is not idempotent, 3 to a
// durable entity, 1 is a message, and the rest are echoes.
func (o *operated) load(rate int) (stop func()) {
	callers := 16 // each has one call in flight, so the rate adapts to a slow machine
	if testkit.EnforcesTargets() {
		callers = 100
	}
	running, wg, stop := fixture.Background(o.T)
	ctx, keys := context.Background(), fixture.Keys(operatedKeys)
	spacing := time.Second / time.Duration(rate)
	interval := time.Duration(callers) * spacing // between the calls of one caller
	for i := range callers {
		wg.Go(func() {
			for next := time.Now().Add(time.Duration(i) * spacing); pause.Sleep(running, time.Until(next)) && running.Err() == nil; next = next.Add(interval) {
				var err error
				n := o.calls.Add(1)
				switch key := rpc.Key(keys[n%(operatedKeys-1)]); {
				case n%40 == 0:
					o.increments.Add(1)
					_, err = countMethod.Send(ctx, o.shop, new(1), key)
				case n%40 < 4:
					o.increments.Add(1)
					_, err = countMethod.Call(ctx, o.shop, new(1), key)
				case n%40 < 12:
					o.plainCalls.Add(1)
					_, err = plainMethod.Call(ctx, o.shop, nil, key)
				default:
					_, err = adminrpc.Echo.Call(ctx, o.shop, nil, key)
				}
				if err != nil && o.failed.Add(1) <= 10 {
					o.T.Errorf("%s: call %d of 40: %v", time.Now().Format(time.StampMilli), n%40, err)
				}
			}
		})
	}
	return stop
}

func (o *operated) rotateKey(n int) {
	next := o.path(fmt.Sprint(n, ".key"))
	fixture.MustExecute(o.T, fixture.Meshnode(o.T), "keygen", "--out", next)
	o.cli("keys", "add", "@"+next)
	o.cli("keys", "use", "@"+next)
	fixture.AwaitMatch(o.T, `PRIMARY\n\w+ +5/5 +5/5\n$`, func() string { return o.cli("keys", "remove", "@"+o.path(fmt.Sprint(n-1, ".key"))) })
}

// roll restarts the first member, or all, with another binary.
func (o *operated) roll(binary, appVersion string, all bool) {
	for _, p := range o.Nodes() {
		p.Binary = binary
		p.Flags = append(p.Flags, "--app-version", appVersion)
		p.Restart()
		o.AwaitConverged()
		fixture.AwaitMatch(o.T, "3 of 3 are healthy", fixture.CommandOutput(o.T, o.asOperator("store", "status")...))
		if fixture.AwaitMatch(o.T, p.Name+" .* "+appVersion, fixture.CommandOutput(o.T, o.asOperator("members")...)); !all {
			break
		}
	}
}

func (o *operated) reloadFiles() {
	fixture.MustExecute(o.T, fixture.Meshnode(o.T), "cert", "issue", "n0", "n1", "n2", "n3", "n4", "--force", "--dir", o.dir)
	o.write("tokens", "call web second-0123456789abcdef")
	o.write("policy.yaml", shopPolicy+"- {callers: web, methods: counter.ListStates}")
	o.write("config.yaml", o.config+"weight: 2")
	for _, p := range o.Nodes() {
		fixture.AwaitMatch(o.T, "new TLS certificate in use", p.Log.String)
		fixture.AwaitMatch(o.T, p.Name+` .* serving +- +2 `, fixture.CommandOutput(o.T, o.asOperator("members", "--wide")...))
		fixture.AwaitMatch(o.T, "^200", func() string {
			r, _ := http.NewRequestWithContext(o.T.Context(), http.MethodGet, p.URL+"/v1/entities/counter?limit=1", nil)
			r.Header.Set("Authorization", "Bearer second-0123456789abcdef")
			resp, err := http.DefaultClient.Do(r)
			fixture.Must(o.T, err)
			defer resp.Body.Close()
			return resp.Status
		})
	}
}

// A node with 256 files gets 400 idle connections of each kind, one kind after another.
func TestOperateWithFewFiles(t *testing.T) {
	c := fixture.StartCluster(t, 1, fixture.Config{HTTP: true, Flags: []string{"--profile", "lan"}})
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/events" {
			w.Header().Set("Content-Type", "text/event-stream")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	}))
	t.Cleanup(app.Close)
	front := fixture.FreeAddr(t)
	p := c.AddWith(func(n *fixture.Node) {
		n.Worker = []string{"prlimit", "--nofile=256", fixture.Meshnode(t), "run"}
		n.Flags = append(n.Flags, "--proxy", front, "--route", "host", "--app", app.URL)
	})
	mesh, web := p.Addr, strings.TrimPrefix(p.URL, "http://")
	fixture.AwaitMatch(t, "^200", fixture.StatusAndBody("http://"+web+"/readyz"))
	c.AwaitConverged()
	const request = "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"
	const stalled = "POST /livez HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\n\r\n"
	for _, flood := range [][2]string{{web, ""}, {web, request}, {web, stalled}, {front, ""}, {mesh, ""}, {mesh, "\x94\x00\x01\xa9mesh.Ping\x90"}, {mesh, "client"}} {
		for range 400 {
			if flood[1] == "client" {
				p.Client()
				continue
			}
			conn, err := net.Dial("tcp", flood[0])
			fixture.Must(t, err)
			t.Cleanup(func() { _ = conn.Close() })
			_, _ = io.WriteString(conn, flood[1]) // it may have been evicted
		}
		for _, url := range []string{web + "/livez", web + "/readyz", front} {
			if got := fixture.StatusAndBody("http://" + url)(); !strings.HasPrefix(got, "200") {
				t.Fatalf("%s after the flood %q: %s", url, flood, got)
			}
		}
	}
	for range 400 { // these are never evicted, so the proxy rejects most
		if resp, err := http.Get("http://" + front + "/events"); err == nil {
			t.Cleanup(func() { _ = resp.Body.Close() })
		}
	}
	if got := fixture.StatusAndBody("http://" + web + "/livez")(); !strings.HasPrefix(got, "200") {
		t.Fatalf("/livez after the event streams: %s", got)
	}
	c.Add()
	c.AwaitConverged()
	if log := p.Log.String(); strings.Contains(log, "too many open files") || strings.Count(log, "the app is healthy") != 1 {
		t.Error("the node ran out of files, or gave up its app's keys")
	}
}

func TestOperateUnderSystemd(t *testing.T) {
	dir := t.TempDir()
	socket, config := filepath.Join(dir, "notify"), filepath.Join(dir, "config.yaml")
	conn, err := net.ListenPacket("unixgram", socket)
	fixture.Must(t, err)
	defer conn.Close()
	fixture.Must(t, conn.SetDeadline(time.Now().Add(testkit.Timeout)))
	next := func() string {
		buf := make([]byte, 1024)
		n, _, err := conn.ReadFrom(buf)
		fixture.Must(t, err)
		return string(buf[:n])
	}
	t.Setenv("NOTIFY_SOCKET", socket)
	fixture.Must(t, os.WriteFile(config, []byte("log-level: error"), 0o600))
	p := fixture.StartNode(t, "a", fixture.FreeAddr(t), "--config", config)
	fixture.AwaitMatch(t, "^STATUS=not ready", next)
	fixture.AwaitMatch(t, "^READY=1", next)
	if reply, err := p.Ping(); err != nil || !reply.Ready || p.Log.String() != "" {
		t.Errorf("%+v, %v; want a ready node without a log", reply, err)
	}
	fixture.Must(t, os.WriteFile(config, []byte("log-level: info"), 0o600))
	fixture.AwaitMatch(t, "file reloaded", p.Log.String)
	p.Signal(syscall.SIGTERM)
	fixture.AwaitMatch(t, "^STOPPING=1", next)
}
