//go:build process && linux

package sdk

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

// entity/sdk/conformance/README.md describes the cases.

// scriptedExchange is a request that a client must make next, and its response.
type scriptedExchange struct {
	Server      int
	Headers     map[string]string // an empty value means absent
	After       string
	LaterID     bool `json:"later_id"` // the call has a new id, which expires later
	Status      int  // 0 sends no response
	Type, Body  string
	Drop, Hang  bool  // afterwards
	Freeze      bool  // afterwards, the server answers nothing at all
	DelayMS     int   `json:"delay_ms"`      // before the response
	NotBeforeMS int64 `json:"not_before_ms"` // since the previous request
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
	previous  time.Time // of the last request
}

func (s *exchangeScript) next(server int, r *http.Request) (x scriptedExchange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.remaining) == 0 {
		s.t.Errorf("unexpected request %s", r.URL)
		return scriptedExchange{Status: http.StatusTeapot, Type: "text/plain"}
	}
	x, s.remaining = s.remaining[0], s.remaining[1:]
	if waited := time.Since(s.previous); waited.Milliseconds() < x.NotBeforeMS {
		s.t.Errorf("the client waited for %v, want at least %d ms", waited, x.NotBeforeMS)
	}
	s.previous = time.Now()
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
			addresses = append(addresses, "http://"+fixture.FreeAddr(t))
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
	d.run(t, object{"addresses": addresses, "socket": false, "token": "secret", "retry_ms": cmp.Or(c.RetryMS, 15000)}, c.Steps)
	d.run(t, object{"addresses": addresses}, nil) // closes the subscription before its server
	script.mu.Lock()
	defer script.mu.Unlock()
	if len(script.remaining) > 0 {
		t.Errorf("the client did not make the requests %+v", script.remaining)
	}
}

func TestSDKClient(t *testing.T) {
	for _, s := range entityfixture.SDKs {
		t.Run(s.Name, func(t *testing.T) {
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
		text := strings.ReplaceAll(survives, "VALUE", string(fixture.EncodeJSON(c["value"])))
		if name, ok := c["invalid"]; ok {
			text = fmt.Sprintf(refused, name)
		}
		cases = append(cases, nodeCase{Name: c["name"].(string), Steps: steps(t, text)})
	}
	return cases
}

func TestSDKThroughNode(t *testing.T) {
	for _, store := range []string{"memory", "builtin", "postgres"} {
		cases := valueCases(t)
		if store != "postgres" {
			cases = append(cases, loadCases[nodeCase](t, "node")...)
		}
		rowCases := slices.Concat(loadCases[nodeCase](t, "rows"), loadCases[nodeCase](t, "indexes"), loadCases[nodeCase](t, "transactions"), loadCases[nodeCase](t, "workflows"))
		var apps sync.WaitGroup
		for _, app := range entityfixture.SDKs {
			apps.Go(func() {
				t.Run(store+"/"+app.Name, func(t *testing.T) {
					n := startSDKNode(t, store, app.Command(t, "conformance/app"))
					for _, client := range entityfixture.SDKs {
						d, cases := startDriver(t, client), cases
						if client == app {
							cases = slices.Concat(cases, rowCases)
						}
						for _, c := range cases {
							if !c.Store || store != "memory" {
								t.Run(client.Name+"/"+c.Name, func(t *testing.T) { d.run(t, n.client(), c.Steps) })
							}
						}
					}
				})
			})
		}
		apps.Wait()
	}
}

func TestSDKBackfillsNewAndChangedIndexes(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		n, d := startSDKNode(t, "builtin", s.Command(t, "conformance/app", "SCALE=")), startDriver(t, s)
		setting := slices.Index(n.App, "SCALE=")
		deploy := func(scale string) {
			n.App[setting] = "SCALE=" + scale
			n.crashAndRestart(t)
		}
		d.run(t, n.client(), steps(t, `[
			{"method": "shelf.Set", "suffix": "a", "request": "fails the index", "want": {}},
			{"method": "shelf.Set", "suffix": "b", "request": 2, "want": {}}]`))
		deploy("1")
		d.run(t, n.client(), steps(t, `[
			{"op": "find", "index": "scaled", "eventually": true, "want": {"found": [["b", 2]], "incomplete": true}},
			{"op": "find", "want": {"found": [["b", 2], ["a", "fails the index"]], "incomplete": false}},
			{"method": "shelf.Set", "suffix": "a", "request": 3, "want": {}},
			{"op": "find", "index": "scaled", "want": {"found": [["b", 2], ["a", 3]], "incomplete": false}}]`))
		deploy("10")
		d.run(t, n.client(), steps(t, `[
			{"op": "find", "index": "scaled", "eventually": true, "want": {"incomplete": false}},
			{"op": "find", "index": "scaled", "want": {"found": [["b", 20], ["a", 30]]}}]`))
	})
}

func TestSDKCounterExampleSurvivesKill(t *testing.T) {
	for _, s := range entityfixture.SDKs {
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			n, d := startSDKNode(t, "builtin", s.Command(t, "counter/counter")), startDriver(t, s)
			d.run(t, n.client(), steps(t, `[{"method": "counter.Add", "request": {"n": 2}, "want": {"reply": 2}}]`))
			n.crashAndRestart(t)
			d.run(t, n.client(), steps(t, `[
				{"method": "counter.Get", "want": {"reply": 2}},
				{"method": "counter.Add", "request": {"n": 1}, "want": {"reply": 3}}]`))
		})
	}
}

func TestSDKAssistantExample(t *testing.T) {
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		d := startDriver(t, s)
		startWithIdleTime := func(idle string) object {
			return startSDKNode(t, "builtin", s.Command(t, "assistant/assistant", "IDLE="+idle)).client()
		}
		d.run(t, startWithIdleTime("1h"), steps(t, `[
			{"op": "stream", "method": "chat.Say", "request": {"text": "hi"}, "want": {"chunks": ["Turn ", "1: ", "you ", "said ", "hi "], "reply": 1}},
			{"method": "chat.History", "want": {"reply": [{"text": "hi", "answer": "Turn 1: you said hi "}]}}]`))
		d.run(t, startWithIdleTime("100ms"), steps(t, `[
			{"op": "subscribe", "kind": "chat", "take": 1, "want": {}},
			{"op": "stream", "method": "chat.Say", "request": {"text": "hi"}, "want": {"reply": 1}},
			{"op": "next", "take": 2, "want": {"notices": [["event", 1, {"text": "hi", "answer": "~hi"}], ["event", 2, {"expired": true}]]}},
			{"method": "chat.History", "want": {"reply": []}}]`))
	})
}
