package gateway_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

func TestSocketClosesOnBadInput(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.NewSockets(t, nil, gateway.Limits{MaxBody: 1000})
		for first, status := range map[string]int{
			testgateway.CallText(1, "cart.Hang", "{}"): 400, `{"hello":{}}`: 401, testgateway.HelloLine("wrong"): 401, testgateway.HelloLine("metrics"): 403,
			testgateway.HelloLine(testgateway.PlanToken("alice", "", -time.Second)): 401, testgateway.HelloLine(strings.Repeat("x", testgateway.MaxHello)): 413,
		} {
			l.OpenSocket().Send(first, testgateway.CallText(1, "cart.Hang", "{}")).WantClose(status)
		}
		if len(l.HangStarted) > 0 {
			t.Error("a handler ran without a valid hello")
		}
		hang := testgateway.CallText(1, "cart.Hang", "{}")
		for _, line := range []string{"{", testgateway.HelloLine("secret"), testgateway.CallText(0, "cart.Add", 0), testgateway.CallText(-1, "cart.Add", 0), hang + "\n" + hang} {
			l.Greet("secret").Send(line).WantClose(400)
		}
		l.Greet("secret").Send(testgateway.CallText(1, "cart.Add", `"`+strings.Repeat("x", 1000)+`"`)).Want(`"id":1.*413`).Send(strings.Repeat(" ", 2*testgateway.MaxHello)).WantClose(413)
		c := l.Greet("secret")
		_ = c.Write(t.Context(), websocket.MessageBinary, []byte(`{"ping":1}`))
		c.WantClose(400)
		for status, origin := range map[int]string{403: "https://evil.example", 400: ""} {
			if got := l.Send(http.MethodGet, l.URLs[0]+testgateway.ConnectPath+"?token=x", "", "Origin", origin, "Upgrade", "websocket"); got.StatusCode != status {
				t.Errorf("origin %q: %s", origin, got.Status)
			}
		}
	})
}

func TestSocketOutlivesUnknownOperations(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := testgateway.NewSockets(t, nil, gateway.Limits{}).Greet("secret")
		c.Send(`{"id":1,"newer":{}}`).Want(`"id":1.*501`)
		c.Send(`{"newer":1}`, `{"ping":1}`).Want("pong")
	})
}

func TestSocketsWithoutHelloAreDisplaced(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.NewSockets(t, nil, gateway.Limits{MaxConns: 4})
		early, last := l.Greet("secret"), l.OpenSocket()
		for range 20 {
			last = l.OpenSocket()
			time.Sleep(10 * time.Millisecond)
		}
		if n := l.Gateway.Inspect().Sockets; n > 5 {
			t.Errorf("%d sockets are open", n)
		}
		l.Greet("secret")
		last.WantClose(408)
		early.Send(`{"ping":1}`).Want("pong")
	})
}

func TestSocketThrottlesEmptyFrames(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c, start := testgateway.NewSockets(t, nil, gateway.Limits{}).Greet(testgateway.JWTOf("alice")), time.Now()
		if c.Send(strings.Repeat(" ", 1<<19) + `{"ping":1}`).Want("pong"); time.Since(start) >= time.Second {
			t.Errorf("a long line was read in %v", time.Since(start))
		}
		w, _ := c.Writer(t.Context(), websocket.MessageText)
		for range testgateway.MaxFraming { // of six bytes each
			_, _ = w.Write(nil)
		}
		_ = w.Close()
		if c.Send(`{"ping":1}`).Want("pong"); time.Since(start) < 3*time.Second {
			t.Errorf("a flood was read in %v", time.Since(start))
		}
	})
}
