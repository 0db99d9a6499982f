package gatewaytest

import (
	"bufio"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// newTallyHarness starts a gateway on node a, which hosts no entities, and the kind tally on b and c.
// Its method Next takes 10 s, which is more than the default timeout.
func newTallyHarness(t *testing.T, durable bool, cfg gateway.Config) *testgateway.Harness {
	l := testgateway.New(t, 1, cfg)
	var opts []entity.Option
	if !durable {
		opts = append(opts, entity.InMemory())
	}
	kind := entity.New[int]("tally", opts...)
	events := entity.NewEvents[map[string]int](kind)
	next := entity.NewStreamingMethod[testgateway.Item, string, int](kind, "Next", rpc.MethodTimeout(time.Minute))
	shared := store.NewMemory()
	l.Setup = func(n *node.Node) {
		next.Handle(entity.NewHost(n, entity.WithStore(shared)), func(ctx *entity.Context, count *int, req *testgateway.Item, send func(*string) error) (*int, error) {
			if req.Item == "emit" {
				return nil, events.Emit(ctx, &map[string]int{"typing": 1})
			}
			if req.Item == "early" {
				return nil, rpc.Errorf(rpc.NotFound, "early")
			}
			if err := send(new("a\nb")); err != nil || req.Item == "late" {
				return nil, rpc.Errorf(rpc.NotFound, "late")
			}
			time.Sleep(10 * time.Second)
			*count++
			return count, events.Publish(ctx, &map[string]int{"count": *count})
		})
	}
	l.Add(cfg)
	l.Add(cfg)
	time.Sleep(time.Second)
	return l
}

func TestStreamedCall(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTallyHarness(t, true, gateway.Config{})
		for _, c := range []struct {
			accept, body string
			status       int
			want         string
		}{
			{"application/json", "{}", 200, "1\n"},
			{mediaNDJSON, "{}", 200, "{\"chunk\":\"a\\nb\"}\n{\"reply\":2}\n"},
			{mediaEvents, "{}", 200, "event: chunk\ndata: \"a\\nb\"\n\nevent: reply\ndata: 3\n\n"},
			{mediaNDJSON, `{"item":"early"}`, 404, `{"title":"Not Found"`},
			{mediaNDJSON, `{"item":"late"}`, 200, "{\"chunk\":\"a\\nb\"}\n" + `{"error":{"title":"Not Found","status":404,"detail":"late"`},
		} {
			got := l.Send(http.MethodPost, l.URLs[0]+"/v1/call/tally.Next?key=k", c.body, "Accept", c.accept)
			if got.StatusCode != c.status || !strings.HasPrefix(got.Text, c.want) {
				t.Errorf("%s as %s: %d %q", c.body, c.accept, got.StatusCode, got.Text)
			}
		}
	})
}

func TestCallID(t *testing.T) {
	for durable, want := range map[bool]string{true: "1 1 2 412", false: "1 412 2 412"} {
		testcluster.Run(t, func(t *testing.T) {
			l := newTallyHarness(t, durable, gateway.Config{})
			valid, expired := fmt.Sprint(time.Now().Add(time.Hour).Unix(), ":x"), fmt.Sprint(time.Now().Add(-time.Hour).Unix(), ":x")
			var got []string
			for i, id := range []string{valid, valid, expired, expired} { // a client with a wrong clock can call, but not retry
				r := l.Send(http.MethodPost, l.URLs[i%3]+"/v1/call/tally.Next?key=k", "{}", "Mesh-Call-Id", id, "Mesh-Retry", fmt.Sprint(i%2 == 1))
				if got = append(got, strings.TrimSpace(r.Text)); r.StatusCode != http.StatusOK {
					got[i] = fmt.Sprint(r.StatusCode)
				}
			}
			if strings.Join(got, " ") != want {
				t.Errorf("durable %v: %v, want %s", durable, got, want)
			}
		})
	}
}

var eventEpoch = regexp.MustCompile(`\w{6,}-`)

func TestSubscriptionOverEventsAndSocket(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTallyHarness(t, true, gateway.Config{})
		const key = "a%2F%C3%A9"
		path := l.URLs[0] + "/v1/entities/tally/" + key + "/events"
		open := func(url string) func(lines int) string {
			resp, err := l.Client.Get(url)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { resp.Body.Close() })
			in := bufio.NewScanner(resp.Body)
			return func(lines int) string {
				var all []string
				for len(all) < lines && in.Scan() {
					if line := in.Text(); line != "" && line != ":" {
						all = append(all, line)
					}
				}
				return strings.Join(all, "|")
			}
		}
		events := open(path)
		socket := l.Greet("").Send(`{"id":1,"subscribe":{"kind":"tally","key":"a/é"}}`)
		notices := socket.Next()
		l.Send(http.MethodPost, l.URLs[0]+"/v1/call/tally.Next?key="+key, "{}")
		notices += socket.Next()
		_, owner := l.Members[0].TableOf("tally").Lookup("a/é")
		time.Sleep(time.Second)
		l.Crash(owner)
		l.Send(http.MethodPost, l.URLs[0]+"/v1/call/tally.Next?key="+key, "{}")
		got := events(7)
		for _, c := range [][2]string{
			{got, `event: open|id: 0-0|data: {"seq":0}|id: E-1|data: {"count":1}|id: E-2|data: {"count":2}`},
			{notices, `{"id":1,"notice":{"type":"open","id":"0-0","seq":0}}{"id":1,"notice":{"type":"event","id":"E-1","seq":1,"data":{"count":1}}}`},
			{regexp.MustCompile(`\w{32}`).ReplaceAllString(open(path+"?presence=[1]")(6), "C"), `event: open|id: E-2|data: {"seq":2}|event: presence|id: E-2|data: {"seq":2,"reset":true,"set":[{"connection":"C","user":"","value":[1]}]}`},
			{open(path + "?after=0-0")(8), `event: open|id: 0-0|data: {"seq":0}|event: gap|id: E-1|data: {"seq":1,"missed":1}|id: E-2|data: {"count":2}`},
		} {
			if got := eventEpoch.ReplaceAllString(c[0], "E-"); got != c[1] {
				t.Errorf("got  %s\nwant %s", got, c[1])
			}
		}
	})
}

func TestSubscriptionErrors(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		tokens := []gateway.Token{{Name: "r", Secret: "reader-secret-0123456789", Role: rpc.RoleRead}, {Name: "c", Secret: "caller-secret-0123456789", Role: rpc.RoleCall}}
		l := newTallyHarness(t, false, gateway.Config{Access: gateway.Access{Tokens: tokens}})
		for _, c := range []struct {
			path, token string
			status      int
		}{
			{"tally/k/events", "reader", http.StatusForbidden},
			{"tally/k/events", "nobody", http.StatusUnauthorized},
			{"tally/k/events?after=x", "caller", http.StatusBadRequest},
			{"a%20b/k/events", "caller", http.StatusBadRequest},
			{"unknown/k/events", "caller", http.StatusNotFound},
			{"cart/k/events", "caller", http.StatusNotFound},
		} {
			if got := l.Send(http.MethodGet, l.URLs[0]+"/v1/entities/"+c.path, "", "Authorization", "Bearer "+c.token+"-secret-0123456789"); got.StatusCode != c.status {
				t.Errorf("%s as %s: %d %s", c.path, c.token, got.StatusCode, got.Text)
			}
		}
	})
}

func TestSubscriptionRefersWebSocketsToConnect(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTallyHarness(t, false, gateway.Config{})
		a := l.WantStatus(400, "GET", l.URLs[0]+"/v1/entities/tally/k/events", "Connection", "Upgrade", "Upgrade", "websocket")
		if !strings.Contains(a.Text, "/v1/connect") {
			t.Error(a.Text)
		}
	})
}

func TestEmittedEventHasItsOwnName(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newTallyHarness(t, false, gateway.Config{})
		resp, err := l.Client.Get(l.URLs[0] + "/v1/entities/tally/k/events")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		l.Send(http.MethodPost, l.URLs[0]+"/v1/call/tally.Next?key=k", `{"item":"emit"}`)
		var lines []string
		for in := bufio.NewScanner(resp.Body); len(lines) < 10 && in.Scan(); {
			lines = append(lines, eventEpoch.ReplaceAllString(in.Text(), "E-"))
		}
		if got := strings.Join(lines, "|"); !strings.Contains(got, `event: transient|id: E-1.0-0|data: {"typing":1}`) {
			t.Error(got)
		}
	})
}
