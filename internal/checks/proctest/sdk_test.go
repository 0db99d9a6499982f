//go:build process

package proctest

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// sdk/conformance/README.md describes the cases.

type appCase struct {
	Name, Method string
	Request      any
	Envelope     object
	Status       int
	Lines        []any
}

func TestSDKApp(t *testing.T) {
	for _, s := range sdks {
		t.Run(s.name, func(t *testing.T) {
			addr, args := sdkAddrs(t, 1)[0], s.command(t, "conformance/app")
			app := &process{name: "app", cmd: exec.Command(args[0], args[1:]...), log: &testkit.Log{}, done: make(chan struct{})}
			app.cmd.Stderr, app.cmd.Env = app.log, append(os.Environ(), "PORT="+portOf(addr))
			app.launch(t)
			checkManifest(t, addr)
			for _, c := range loadCases[appCase](t, "app") {
				t.Run(c.Name, func(t *testing.T) { c.check(t, addr) })
			}
			must(t, app.cmd.Process.Signal(syscall.SIGTERM)) // with an idle connection open
			if status := app.waitExit(t); status != 0 {
				t.Errorf("exit status %d after SIGTERM", status)
			}
			if !strings.Contains(app.log.String(), "secret") {
				t.Error("the app did not log its handler's exception")
			}
		})
	}
}

func checkManifest(t *testing.T, addr string) {
	t.Helper()
	var body []byte
	eventually(t, 20*time.Second, func() bool {
		resp, err := http.Get("http://" + addr + "/.well-known/meshnode-entities")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		body, err = io.ReadAll(resp.Body)
		return err == nil
	}, func() string { return "the app serves no manifest" })
	for _, want := range []string{`{"kinds":[{"name":"probe","expire":"1h","storage":"durable",`, `{"name":"Get"}`, `{"name":"Hang","timeout":"300ms","attempts":2,"backoff":"1d"}`} {
		if !bytes.Contains(body, []byte(want)) {
			t.Errorf("the manifest lacks %s: %s", want, body)
		}
	}
}

func (c appCase) check(t *testing.T, addr string) {
	envelope := object{"key": "k", "call_id": "c", "version": 0, "schema": 0, "state": nil, "request": c.Request}
	maps.Copy(envelope, c.Envelope)
	resp, err := http.Post("http://"+addr+"/"+c.Method, "application/json", bytes.NewReader(encodeJSON(envelope)))
	must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	var lines []any
	for line := range bytes.Lines(body) {
		lines = append(lines, decodeExact[any](t, line))
	}
	streamed := resp.Header.Get("Content-Type") == "application/x-ndjson"
	if resp.StatusCode != c.Status || !matchesJSON(c.Lines, lines) || streamed != (len(c.Lines) > 1) {
		t.Errorf("got %d %s %s\nwant %d %s", resp.StatusCode, resp.Header.Get("Content-Type"), body, c.Status, encodeJSON(c.Lines))
	}
}

// scriptedExchange is a request that a client must make next, and its response.
type scriptedExchange struct {
	Server     int
	Headers    map[string]string // an empty value means absent
	After      string
	LaterID    bool `json:"later_id"` // the call has a new id, which expires later
	Status     int  // 0 sends no response
	Type, Body string
	Drop, Hang bool // afterwards
	Freeze     bool // afterwards, the server answers nothing at all
	DelayMS    int  `json:"delay_ms"` // before the response
}

type clientCase struct {
	Name      string
	Down      []int // servers that refuse connections
	RetryMS   int   `json:"retry_ms"`
	Steps     []object
	Exchanges []scriptedExchange
}

// exchangeScript answers the requests of one clientCase, which must keep their id except at a LaterID.
type exchangeScript struct {
	t *testing.T

	mu        sync.Mutex
	remaining []scriptedExchange
	id        string
}

func (s *exchangeScript) next(server int, r *http.Request) (x scriptedExchange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.remaining) == 0 {
		s.t.Errorf("unexpected request %s", r.URL)
		return scriptedExchange{Status: http.StatusTeapot, Type: "text/plain"}
	}
	x, s.remaining = s.remaining[0], s.remaining[1:]
	id := r.Header.Get("Mesh-Call-Id") + r.Header.Get("Mesh-Durable")
	if x.LaterID {
		expiry := func(id string) (unix int64) { _, _ = fmt.Sscanf(id, "%d:", &unix); return unix }
		if expiry(id) < expiry(s.id)+3600 {
			s.t.Errorf("the id %s does not outlast %s by an hour", id, s.id)
		}
		s.id = id
	}
	s.id = cmp.Or(s.id, id)
	if server != x.Server || id != s.id || r.URL.Query().Get("after") != x.After {
		s.t.Errorf("server %d got %s with id %q; want %+v with id %q", server, r.URL, id, x, s.id)
	}
	for name, want := range x.Headers {
		if got := r.Header.Get(name); !matchesJSON(want, got) {
			s.t.Errorf("header %s is %q, want %q", name, got, want)
		}
	}
	return x
}

func (x scriptedExchange) respond(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	time.Sleep(time.Duration(x.DelayMS) * time.Millisecond)
	if x.Status != 0 {
		w.Header().Set("Content-Type", x.Type)
		w.WriteHeader(x.Status)
		_, _ = io.WriteString(w, x.Body)
		_ = http.NewResponseController(w).Flush()
	}
	if x.Hang || x.Freeze {
		<-r.Context().Done()
	}
	if x.Drop {
		panic(http.ErrAbortHandler)
	}
}

func (c clientCase) check(t *testing.T, d *sdkDriver) {
	script := &exchangeScript{t: t, remaining: c.Exchanges}
	var addresses []string
	for i := range 2 {
		if slices.Contains(c.Down, i) {
			addresses = append(addresses, "http://"+sdkAddrs(t, 1)[0])
			continue
		}
		var frozen atomic.Bool
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			x := scriptedExchange{Hang: frozen.Load()}
			if r.URL.Path != "/livez" {
				x = script.next(i, r)
				frozen.CompareAndSwap(false, x.Freeze)
			}
			x.respond(w, r)
		}))
		defer server.Close()
		defer server.CloseClientConnections()
		addresses = append(addresses, server.URL)
	}
	d.run(t, object{"addresses": addresses, "token": "secret", "retry_ms": cmp.Or(c.RetryMS, 15000)}, c.Steps)
	d.run(t, object{"addresses": addresses}, nil) // closes the subscription before its server
	script.mu.Lock()
	defer script.mu.Unlock()
	if len(script.remaining) > 0 {
		t.Errorf("the client did not make the requests %+v", script.remaining)
	}
}

func TestSDKClient(t *testing.T) {
	for _, s := range sdks {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			d := startDriver(t, s)
			for _, c := range loadCases[clientCase](t, "client") {
				t.Run(c.Name, func(t *testing.T) { c.check(t, d) })
			}
		})
	}
}

type nodeCase struct {
	Name  string
	Store bool
	Steps []object
}

// valueCases expands the cases of values.json to steps.
func valueCases(t *testing.T) (cases []nodeCase) {
	const survives = `[
		{"method": "probe.Set", "request": VALUE, "want": {"reply": VALUE}},
		{"method": "probe.Get", "want": {"reply": VALUE}},
		{"op": "stream", "method": "probe.Stream", "request": {"chunks": [VALUE]}, "want": {"chunks": [VALUE], "reply": 1}},
		{"op": "subscribe", "kind": "probe", "take": 1, "want": {}},
		{"method": "probe.Publish", "request": [VALUE], "want": {}},
		{"op": "next", "take": 1, "want": {"notices": [["event", 1, VALUE]]}},
		{"method": "probe.Timers", "request": [{"name": "t", "method": "Set", "after": "1ms", "request": {"timer": VALUE}}], "want": {}},
		{"method": "probe.Get", "eventually": true, "want": {"reply": {"timer": VALUE}}}]`
	const refused = `[
		{"method": "probe.Invalid", "request": %q, "want": {"error": {"status": 500, "message": "~state\\.value\\[0\\]"}}},
		{"method": "probe.Get", "want": {"reply": null}}]`
	for _, c := range loadCases[object](t, "values") {
		text := strings.ReplaceAll(survives, "VALUE", string(encodeJSON(c["value"])))
		if name, ok := c["invalid"]; ok {
			text = fmt.Sprintf(refused, name)
		}
		cases = append(cases, nodeCase{Name: c["name"].(string), Steps: steps(t, text)})
	}
	return cases
}

func TestSDKThroughNode(t *testing.T) {
	t.Setenv("PGPASSWORD", pgtest.Password)
	for _, store := range []string{"memory", "builtin", "postgres"} {
		cases := valueCases(t)
		if store != "postgres" {
			cases = append(cases, loadCases[nodeCase](t, "node")...)
		}
		cases = slices.DeleteFunc(cases, func(c nodeCase) bool { return c.Store && store == "memory" })
		var apps sync.WaitGroup // t.Setenv rules out t.Parallel
		for _, app := range sdks {
			apps.Go(func() {
				t.Run(store+"/"+app.name, func(t *testing.T) {
					n := startSDKNode(t, store, app.command(t, "conformance/app"))
					for _, client := range sdks {
						d := startDriver(t, client)
						for _, c := range cases {
							t.Run(client.name+"/"+c.Name, func(t *testing.T) { d.run(t, n.client(), c.Steps) })
						}
					}
				})
			})
		}
		apps.Wait()
	}
}

// A node with --proxy does not know the kind, so the SDK must reject the request.
func TestSDKHandlersAreNotExposedByTheProxy(t *testing.T) {
	for _, s := range sdks {
		t.Run(s.name, func(t *testing.T) {
			addrs := sdkAddrs(t, 2)
			proxy := []string{"--bootstrap", "--proxy", addrs[1], "--route", "header:X-User", "--"}
			(&sdkNode{bind: addrs[0], args: slices.Concat(proxy, inMemory(s.command(t, "conformance/app")))}).start(t)
			const forged = `{"key": "k", "call_id": "c", "version": 0, "schema": 2, "state": {"value": 1}, "request": null}`
			req, err := http.NewRequest(http.MethodPost, "http://"+addrs[1]+"/probe.Get", strings.NewReader(forged))
			must(t, err)
			req.Header.Set("X-User", "mallory")
			req.Header.Set("Connection", "X-Forwarded-For") // asks the proxy to drop that header
			resp, err := http.DefaultClient.Do(req)
			must(t, err)
			defer resp.Body.Close()
			if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusForbidden || !bytes.Contains(body, []byte("not served through a proxy")) {
				t.Errorf("got %d %s", resp.StatusCode, body)
			}
			flood, err := http.NewRequest(req.Method, req.URL.String(), strings.NewReader(forged))
			must(t, err)
			flood.Header["A"] = make([]string, 1100) // more than Node.js keeps
			resp, err = http.DefaultClient.Do(flood)
			must(t, err)
			defer resp.Body.Close()
			if resp.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
				t.Errorf("with too many headers: got %d", resp.StatusCode)
			}
		})
	}
}

func TestSDKCounterExampleSurvivesKill(t *testing.T) {
	for _, s := range sdks {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			n, d := startSDKNode(t, "builtin", s.command(t, "counter/counter")), startDriver(t, s)
			d.run(t, n.client(), steps(t, `[{"method": "counter.Add", "request": {"n": 2}, "want": {"reply": 2}}]`))
			n.kill()
			n.start(t)
			d.run(t, n.client(), steps(t, `[
				{"method": "counter.Get", "want": {"reply": 2}},
				{"method": "counter.Add", "request": {"n": 1}, "want": {"reply": 3}}]`))
		})
	}
}

func TestSDKAssistantExample(t *testing.T) {
	for _, s := range sdks {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			n := startSDKNode(t, "builtin", append([]string{"env", "IDLE=2s"}, s.command(t, "assistant/assistant")...))
			startDriver(t, s).run(t, n.client(), steps(t, `[
				{"op": "subscribe", "kind": "chat", "take": 1, "want": {}},
				{"op": "stream", "method": "chat.Say", "request": {"text": "hi"}, "want": {"chunks": ["Turn ", "1: ", "you ", "said ", "hi "], "reply": 1}},
				{"method": "chat.History", "want": {"reply": [{"text": "hi", "answer": "Turn 1: you said hi "}]}},
				{"op": "next", "take": 2, "want": {"notices": [["event", 1, {"text": "hi", "answer": "~hi"}], ["event", 2, {"expired": true}]]}},
				{"method": "chat.History", "want": {"reply": []}}]`))
		})
	}
}
