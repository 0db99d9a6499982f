package gateway_test

import (
	"bufio"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

// socket opens a WebSocket to a stream.
func socket(l *testgateway.Harness, url string) (*websocket.Conn, context.Context) {
	l.T.Helper()
	ctx, cancel := context.WithTimeout(l.T.Context(), testgateway.Timeout)
	l.T.Cleanup(cancel)
	conn, resp, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: l.Client})
	if err != nil {
		l.T.Fatal(err)
	}
	if resp.Header.Get("Mesh-Node") == "" {
		l.T.Errorf("headers %v", resp.Header)
	}
	l.T.Cleanup(func() { _ = conn.CloseNow() })
	return conn, ctx
}

func TestWebSocket(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{})
		say := func(conn *websocket.Conn, ctx context.Context, kind websocket.MessageType, msg, want string) {
			t.Helper()
			if err := conn.Write(ctx, kind, []byte(msg)); err != nil {
				t.Fatal(err)
			}
			if want == "" {
				return
			}
			if got, text, err := conn.Read(ctx); err != nil || got != websocket.MessageText || strings.TrimSpace(string(text)) != want {
				t.Fatalf("%q: got %s, %v; want %s", msg, text, err, want)
			}
		}
		for _, url := range l.URLs {
			conn, ctx := socket(l, url+"/v1/stream/cart.Sums?peer=b")
			say(conn, ctx, websocket.MessageText, `{"n":2}`, `{"item":"","n":2}`)
			packed, err := rpc.Encode(nil, &testgateway.Item{N: 5})
			if err != nil {
				t.Fatal(err)
			}
			say(conn, ctx, websocket.MessageBinary, string(packed), `{"item":"","n":7}`)
			say(conn, ctx, websocket.MessageText, "", `{"item":"all","n":7}`)
			if _, _, err := conn.Read(ctx); websocket.CloseStatus(err) != websocket.StatusNormalClosure {
				t.Errorf("the end is %v", err)
			}
			conn, ctx = socket(l, url+"/v1/stream/cart.Sums?key=k")
			say(conn, ctx, websocket.MessageText, `{"item":"fail"}`, "")
			_, _, err = conn.Read(ctx)
			if websocket.CloseStatus(err) != 4005 || !strings.Contains(err.Error(), "no such item") {
				t.Errorf("an error ends the socket with %v", err)
			}
			conn, ctx = socket(l, url+"/v1/stream/cart.Sums?key=k")
			say(conn, ctx, websocket.MessageText, `{`, "")
			if _, _, err = conn.Read(ctx); websocket.CloseStatus(err) != websocket.StatusInvalidFramePayloadData {
				t.Errorf("bad JSON ends the socket with %v", err)
			}
		}
		conn, ctx := socket(l, l.URLs[0]+"/v1/stream/cart.Sums?peer=b")
		say(conn, ctx, websocket.MessageBinary, strings.Repeat("x", 5<<20), "")
		if _, _, err := conn.Read(ctx); websocket.CloseStatus(err) != 4000+websocket.StatusCode(rpc.ResourceExhausted) {
			t.Errorf("a message that is too long ends the socket with %v", err)
		}
	})
}

// The payloads of /v1/events, as far as the tests read them.
type (
	stateEvent struct {
		Node        string
		Ready       bool
		Fingerprint string
		Members     []memberEvent
	}
	memberEvent struct{ Name, Addr, State, Was string }
)

// event is one server-sent event.
type event struct{ name, data string }

// eventsOf checks that resp is an event stream and returns a scanner of its lines.
func eventsOf(t *testing.T, resp *http.Response) *bufio.Scanner {
	t.Helper()
	if resp.StatusCode != 200 || resp.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatalf("status %s, %v", resp.Status, resp.Header)
	}
	return bufio.NewScanner(resp.Body)
}

// readEvents reads events until visit returns true.
func readEvents(t *testing.T, lines *bufio.Scanner, visit func(event) bool) {
	t.Helper()
	var e event
	for lines.Scan() {
		name, value, _ := strings.Cut(lines.Text(), ": ")
		switch {
		case name == "event":
			e.name = value
		case name == "data":
			e.data = value
		case name == "" && e != event{}:
			if visit(e) {
				return
			}
			e = event{}
		}
	}
	t.Fatalf("the events ended: %v", lines.Err())
}

// Last-Event-ID reaches the handler as metadata.
func TestEventIDs(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		last := make(chan string, 1)
		rpc.NewStream[any, any]("cart.Last").Handle(l.Members[0], func(ctx context.Context, _ *rpc.ServerStream[any, any]) error {
			info, _ := rpc.InfoFrom(ctx)
			last <- info.Metadata["last-event-id"]
			return nil
		})
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, l.URLs[0]+"/v1/stream/cart.Last?key=k", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Sec-Fetch-Site", "same-origin")
		r.Header.Set("Last-Event-ID", "42")
		resp, err := l.Client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if got := <-last; got != "42" {
			t.Errorf("the handler got %q", got)
		}
	})
}

func TestStreamAsEvents(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		for _, c := range []struct{ method, query, body, want string }{
			{"GET", "&message=%7B%22n%22%3A3%7D", "", `{"item":"","n":3} {"item":"all","n":3} end {}`},
			{"POST", "", `{"n":4}`, `{"item":"","n":4} {"item":"all","n":4} end {}`},
			{"POST", "", `{"item":"fail"}`, `error {"title":"Not Found","status":404,"detail":"no such item","code":"NotFound","outcome":"answered"}`},
		} {
			r, err := http.NewRequestWithContext(t.Context(), c.method, l.URLs[0]+"/v1/stream/cart.Sums?key=k"+c.query, strings.NewReader(c.body))
			if err != nil {
				t.Fatal(err)
			}
			r.Header.Set("Sec-Fetch-Site", "same-origin")
			r.Header.Set("Accept", "text/event-stream")
			resp, err := l.Client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			readEvents(t, eventsOf(t, resp), func(e event) bool {
				got = append(got, strings.TrimSpace(e.name+" "+e.data))
				return e.name != ""
			})
			resp.Body.Close()
			if strings.Join(got, " ") != c.want {
				t.Errorf("%+v: got %v", c, got)
			}
		}
	})
}

// TestEvents checks that a subscriber is notified when a member joins and leaves.
func TestEvents(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{})
		seen := map[string]bool{}
		ctx, cancel := context.WithTimeout(t.Context(), testgateway.Timeout)
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, "GET", l.URLs[0]+"/v1/events", nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := l.Client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		defer func() {
			if t.Failed() {
				t.Logf("seen: %v", slices.Sorted(maps.Keys(seen)))
			}
		}()
		lines := eventsOf(t, resp)
		readEvents(t, lines, func(e event) bool {
			var s stateEvent
			if err := json.Unmarshal([]byte(e.data), &s); err != nil || e.name != "state" || !s.Ready || len(s.Members) != 2 || s.Members[1].State != "serving" {
				t.Fatalf("the first event is %+v", e)
			}
			return true
		})
		l.Add(gateway.Config{})
		until := func(all ...string) func(event) bool {
			return func(e event) bool {
				var m memberEvent
				var c adminrpc.TableChange
				switch e.name {
				case "member":
					if err := json.Unmarshal([]byte(e.data), &m); err != nil {
						t.Fatal(err)
					}
					seen[m.Name+" "+m.State] = true
				case "ownership":
					if err := json.Unmarshal([]byte(e.data), &c); err != nil {
						t.Fatal(err)
					}
					seen["joined "+strings.Join(c.Joined, ",")], seen["left "+strings.Join(c.Left, ",")] = true, true
				}
				for _, what := range all {
					if !seen[what] {
						return false
					}
				}
				return true
			}
		}
		readEvents(t, lines, until("c serving", "joined c"))
		if err := l.Members[2].Stop(t.Context()); err != nil {
			t.Error(err)
		}
		readEvents(t, lines, until("c draining", "c left", "left c"))
	})
}
