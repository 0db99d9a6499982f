//go:build process && linux

package proctest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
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
	cluster
	dir, config string
	addrs       []string // of the nodes, and then of their HTTP ports
	shop        *client.Client

	calls, failed, plainCalls, plainRuns, increments atomic.Int64
}

// A cluster under load gets new keys, certificates, tokens and a new policy. Each member is drained,
// upgraded from PROCTEST_PREVIOUS, and rolled back. Without that binary, one member restarts twice.
func TestOperateWithoutDowntime(t *testing.T) {
	previous := cmp.Or(os.Getenv("PROCTEST_PREVIOUS"), daemon)
	o := startOperated(t, previous)
	stop, began := o.load(int(envUint("OPERATE_RATE", 2000))), time.Now()
	o.rotateKey(1)
	o.roll(daemon, "v2", previous != daemon)
	o.rotateKey(2)
	for _, p := range o.members {
		o.cli("drain", p.name)
		awaitMatch(t, p.name+` .* cordoned .* 0\.0 ?%`, func() string { return o.cli("members") })
		o.cli("uncordon", p.name)
		o.waitConverged(operatedNodes)
	}
	o.reloadFiles()
	o.roll(previous, "v1", previous != daemon)
	stop()
	t.Logf("%d calls at %.0f/s, %d failed; %s holds %d MiB", o.calls.Load(), float64(o.calls.Load())/time.Since(began).Seconds(), o.failed.Load(),
		o.members[1].name, o.members[1].resident(t)>>10)
	if o.plainRuns.Load() != o.plainCalls.Load() {
		t.Errorf("%d plain calls ran %d times", o.plainCalls.Load(), o.plainRuns.Load())
	}
	var sum int64
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { // messages may be pending
		sum = 0
		for _, key := range keysOf(operatedKeys) {
			count, err := countMethod.Call(t.Context(), o.shop, new(0), rpc.Key(key))
			must(t, err)
			sum += int64(*count)
		}
		return sum == o.increments.Load()
	}, func() string { return fmt.Sprintf("the counters add up to %d; want %d", sum, o.increments.Load()) })
}

func startOperated(t *testing.T, binary string) *operated {
	o := &operated{cluster: cluster{t: t}, dir: t.TempDir(), addrs: freeAddrs(t, 2*operatedNodes)}
	app := httptest.NewServer(o)
	t.Cleanup(app.Close)
	for _, args := range []string{"ca", "issue n0 n1 n2 n3 n4", "issue --client shop", "issue --client ops --role admin"} {
		mustExecute(t, daemon, append(strings.Fields("cert "+args), "--dir", o.dir)...)
	}
	mustExecute(t, daemon, "keygen", "--out", o.path("0.key"))
	seeds := strings.Join(o.addrs[:operatedNodes], ",")
	o.config = fmt.Sprintf(operatedConfig, o.dir, seeds, app.URL)
	o.write("config.yaml", o.config)
	o.write("policy.yaml", shopPolicy)
	o.write("tokens", "call web first-0123456789abcdef")
	for i := range operatedNodes {
		o.members = append(o.members, o.run(i, binary, "v1"))
	}
	o.waitConverged(operatedNodes)
	o.cli("store", "init")
	var err error
	o.shop, err = client.Dial(t.Context(), seeds, client.Config{TLS: o.tlsOf("shop"), Timeout: testkit.TargetTimeout(20 * time.Second)})
	must(t, err)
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
	must(o.t, os.WriteFile(o.path(name), []byte(text), 0o600))
}

func (o *operated) tlsOf(name string) *transport.TLS {
	security, err := transport.NewTLS(transport.TLSConfig{Load: transport.CredentialFiles(o.path(name+".crt"), o.path(name+".key"), o.path("ca.crt"))})
	must(o.t, err)
	return security
}

func (o *operated) run(i int, binary, appVersion string) *process {
	name := fmt.Sprint("n", i)
	p := launchCommand(o.t, name, o.addrs[i], binary, "run", "--config", o.path("config.yaml"), "--name", name, "--bind", o.addrs[i], "--http", o.addrs[operatedNodes+i],
		"--data-dir", o.path(name), "--tls-cert", o.path(name+".crt"), "--tls-key", o.path(name+".key"), "--app-version", appVersion)
	p.tls = o.tlsOf("ops")
	return p
}

func (o *operated) asOperator(args ...string) []string {
	return append(args, "--addr", o.addrs[0], "--tls-ca", o.path("ca.crt"), "--tls-cert", o.path("ops.crt"), "--tls-key", o.path("ops.key"))
}

func (o *operated) cli(args ...string) string {
	o.t.Helper()
	return mustExecute(o.t, daemon, o.asOperator(args...)...)
}

// load makes up to rate calls per second. Of 40, 8 go to a plain method that is not idempotent, 3 to a
// durable entity, 1 is a message, and the rest are echoes.
func (o *operated) load(rate int) (stop func()) {
	callers := 16 // each has one call in flight, so the rate adapts to a slow machine
	if testkit.EnforcesTargets() {
		callers = 100
	}
	running, wg, stop := background(o.t)
	ctx, keys := context.Background(), keysOf(operatedKeys)
	spacing := time.Second / time.Duration(rate)
	interval := time.Duration(callers) * spacing // between the calls of one caller
	for i := range callers {
		wg.Go(func() {
			for next := time.Now().Add(time.Duration(i) * spacing); pause.For(running, time.Until(next)) && running.Err() == nil; next = next.Add(interval) {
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
					o.t.Errorf("%s: call %d of 40: %v", time.Now().Format(time.StampMilli), n%40, err)
				}
			}
		})
	}
	return stop
}

func (o *operated) rotateKey(n int) {
	next := o.path(fmt.Sprint(n, ".key"))
	mustExecute(o.t, daemon, "keygen", "--out", next)
	o.cli("keys", "add", "@"+next)
	o.cli("keys", "use", "@"+next)
	awaitMatch(o.t, `PRIMARY\n\w+ +5/5 +5/5\n$`, func() string { return o.cli("keys", "remove", "@"+o.path(fmt.Sprint(n-1, ".key"))) })
}

// roll restarts the first member, or all, with another binary.
func (o *operated) roll(binary, appVersion string, all bool) {
	for i, p := range o.members {
		sendSignal(o.t, p.cmd.Process.Pid, syscall.SIGTERM)
		if status := p.waitExit(o.t); status != 0 {
			o.t.Fatalf("%s exited with status %d", p.name, status)
		}
		o.members[i] = o.run(i, binary, appVersion)
		o.waitConverged(operatedNodes)
		awaitMatch(o.t, "3 of 3 are healthy", cliOutput(o.asOperator("store", "status")...))
		if awaitMatch(o.t, p.name+" .* "+appVersion, cliOutput(o.asOperator("members")...)); !all {
			break
		}
	}
}

func (o *operated) reloadFiles() {
	mustExecute(o.t, daemon, "cert", "issue", "n0", "n1", "n2", "n3", "n4", "--force", "--dir", o.dir)
	o.write("tokens", "call web second-0123456789abcdef")
	o.write("policy.yaml", shopPolicy+"- {callers: web, methods: counter.ListStates}")
	o.write("config.yaml", o.config+"weight: 2")
	for i, p := range o.members {
		awaitMatch(o.t, "new TLS certificate in use", p.log.String)
		awaitMatch(o.t, p.name+` .* serving +- +2 `, cliOutput(o.asOperator("members", "--wide")...))
		awaitMatch(o.t, "^200", func() string {
			r, _ := http.NewRequestWithContext(o.t.Context(), http.MethodGet, "http://"+o.addrs[operatedNodes+i]+"/v1/entities/counter?limit=1", nil)
			r.Header.Set("Authorization", "Bearer second-0123456789abcdef")
			resp, err := http.DefaultClient.Do(r)
			must(o.t, err)
			defer resp.Body.Close()
			return resp.Status
		})
	}
}

func launchCommand(t *testing.T, name, addr string, command ...string) *process {
	p := &process{name: name, addr: addr, log: &testkit.Log{}, done: make(chan struct{}), cmd: exec.Command(command[0], command[1:]...)}
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.Env = p.log, p.log, append(os.Environ(), "GOMAXPROCS=1")
	p.launch(t)
	return p
}

// A node with 256 files gets 400 idle connections of each kind, one kind after another.
func TestOperateWithFewFiles(t *testing.T) {
	c, addrs := startCluster(t, 1, "--profile", "lan"), freeAddrs(t, 4)
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/events" {
			w.Header().Set("Content-Type", "text/event-stream")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}
	}))
	t.Cleanup(app.Close)
	mesh, web, front := addrs[0], addrs[1], addrs[2]
	p := launchCommand(t, "limited", mesh, "sh", "-c", `ulimit -n 256 && exec "$@"`, "sh", daemon, "run", "--name", "limited", "--bind", mesh,
		"--join", c.members[0].addr, "--http", web, "--proxy", front, "--route", "host", "--app", app.URL)
	c.members = append(c.members, p)
	awaitMatch(t, "^200", statusAndBody("http://"+web+"/readyz"))
	c.waitConverged(2)
	const request = "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"
	const stalled = "POST /livez HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\n\r\n"
	for _, flood := range [][2]string{{web, ""}, {web, request}, {web, stalled}, {front, ""}, {mesh, ""}, {mesh, "\x94\x00\x01\xa9mesh.Ping\x90"}, {mesh, "client"}} {
		for range 400 {
			if flood[1] == "client" {
				c.client(p)
				continue
			}
			conn, err := net.Dial("tcp", flood[0])
			must(t, err)
			t.Cleanup(func() { _ = conn.Close() })
			_, _ = io.WriteString(conn, flood[1]) // it may have been evicted
		}
		for _, url := range []string{web + "/livez", web + "/readyz", front} {
			if got := statusAndBody("http://" + url)(); !strings.HasPrefix(got, "200") {
				t.Fatalf("%s after the flood %q: %s", url, flood, got)
			}
		}
	}
	for range 400 { // these are never evicted, so the proxy rejects most
		if resp, err := http.Get("http://" + front + "/events"); err == nil {
			t.Cleanup(func() { _ = resp.Body.Close() })
		}
	}
	if got := statusAndBody("http://" + web + "/livez")(); !strings.HasPrefix(got, "200") {
		t.Fatalf("/livez after the event streams: %s", got)
	}
	c.add("late", addrs[3], "--join", mesh, "--profile", "lan")
	c.waitConverged(3)
	if log := p.log.String(); strings.Contains(log, "too many open files") || strings.Count(log, "the app is healthy") != 1 {
		t.Error("the node ran out of files, or gave up its app's keys")
	}
}

func TestOperateUnderSystemd(t *testing.T) {
	dir := t.TempDir()
	socket, config := filepath.Join(dir, "notify"), filepath.Join(dir, "config.yaml")
	conn, err := net.ListenPacket("unixgram", socket)
	must(t, err)
	defer conn.Close()
	must(t, conn.SetDeadline(time.Now().Add(testkit.Timeout)))
	next := func() string {
		buf := make([]byte, 1024)
		n, _, err := conn.ReadFrom(buf)
		must(t, err)
		return string(buf[:n])
	}
	t.Setenv("NOTIFY_SOCKET", socket)
	must(t, os.WriteFile(config, []byte("log-level: error"), 0o600))
	p := start(t, "a", freeAddrs(t, 1)[0], "--config", config)
	awaitMatch(t, "^STATUS=not ready", next)
	awaitMatch(t, "^READY=1", next)
	if reply, err := p.ping(); err != nil || !reply.Ready || p.log.String() != "" {
		t.Errorf("%+v, %v; want a ready node without a log", reply, err)
	}
	must(t, os.WriteFile(config, []byte("log-level: info"), 0o600))
	awaitMatch(t, "file reloaded", p.log.String)
	sendSignal(t, p.cmd.Process.Pid, syscall.SIGTERM)
	awaitMatch(t, "^STOPPING=1", next)
}
