package gatewaytest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

func TestSocketLimitsUsers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, token := newSocketHarness(t, gateway.Limits{UserConns: 1, UserStreams: 1, UserRate: 3}), testgateway.PlanToken("alice", "", time.Hour)
		c := l.Greet(token)
		l.OpenSocket().Send(testgateway.HelloLine(token)).WantClose(429)
		c.Send(`{"id":1,"subscribe":{"kind":"room","key":"k"}}`).Want(`"open"`)
		c.Send(`{"id":2,"subscribe":{"kind":"room","key":"k"}}`).Want(`"status":429`)
		c.Send(`{"id":2,"subscribe":{"kind":"nothing","key":"k"}}`).Want(`"status":403`)
		c.Send(testgateway.CallText(2, "cart.Hang", "{}")).Want(`"status":403`)
		c.Send(testgateway.CallText(2, "cart.Fail", `{"code":13}`)).Want(`"detail":"internal server error"`)
		for _, name := range []string{"priority", "peer", "meta-x", "from-handler"} {
			c.Send(`{"id":2,"call":{"method":"room.Say","key":"k","params":{"` + name + `":""}}}`).Want(`"status":403`)
		}
		c.Send(testgateway.CallText(2, "room.Text", 3*testgateway.FrameSize)).Want(`x","query":true}`)
		c.Send(testgateway.CallText(2, "room.Text", 0)).Want(`"status":429.*"retry_after_ms":1000`)
		start := time.Now()
		if c.Send(strings.Repeat("\n", 4*testgateway.MaxLineRate), `{"ping":1}`).Want("pong"); time.Since(start) < 3*time.Second {
			t.Errorf("a flood was read in %v", time.Since(start))
		}
	})
}

func TestUsersCannotExtendTimeouts(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newSocketHarness(t, gateway.Limits{}).Greet(testgateway.JWTOf("alice"))
		const call = `{"id":1,"call":{"method":"room.Left","key":"k","request":0,"params":`
		c.Send(call + `{"timeout":"1h"}}}`).Want(`"reply":0\.`)
	})
}

func TestSubscriptionsLeaveASocketRoomForCalls(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var lines []string
		for id := range testgateway.MaxOperations {
			lines = append(lines, fmt.Sprintf(`{"id":%d,"subscribe":{"kind":"room","key":"k%[1]d"}}`, id+1))
		}
		c := newSocketHarness(t, gateway.Limits{}).Greet("secret").Send(lines...)
		for range testgateway.MaxOperations {
			c.Want(`"open"`)
		}
		c.Send(testgateway.CallText(testgateway.MaxOperations+1, "room.Say", 0)).Want(`"id":1025,"reply":1`)
	})
}

func TestLargeRepliesWaitForABackendThatReadsLate(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newSocketHarness(t, gateway.Limits{MaxBodies: 1 << 20}).OpenSocket()
		c.Send(`{"hello":{"token":"secret","unordered":true}}`).Want(`"max_calls":8192`)
		c.SetReadLimit(-1)
		c.Send(testgateway.CallText(100, "cart.Hang", "{}"), testgateway.CallText(101, "cart.Add", "{}")).Want(`"id":101,"reply"`)
		for id := range 40 {
			c.Send(testgateway.CallText(id+1, "room.Text", 512<<10))
		}
		time.Sleep(time.Second)
		for range 40 {
			c.Want(`^{"id":\d+,"reply"`)
		}
	})
}

func TestStalledSocketsAreClosed(t *testing.T) {
	request := func(c *testgateway.SocketClient, replies int) {
		for id := range replies {
			c.Send(testgateway.CallText(id+1, "room.Text", 512<<10))
			time.Sleep(time.Millisecond) // The reply is queued before the next call, whatever the scheduler does.
		}
	}
	for name, test := range map[string]struct {
		status int
		within time.Duration
		stall  func(*testgateway.SocketClient)
	}{
		"silent":              {408, 36 * time.Second, func(*testgateway.SocketClient) {}},
		"never reads":         {408, 25 * time.Second, func(c *testgateway.SocketClient) { request(c, 10) }},
		"exceeds its backlog": {429, 6 * time.Second, func(c *testgateway.SocketClient) { request(c, 24) }},
		"never ends a line": {408, 30 * time.Second, func(c *testgateway.SocketClient) {
			w, _ := c.Writer(c.T.Context(), websocket.MessageText)
			line := make([]byte, 2*testgateway.MaxHello)
			for i := range line { // with almost any mask, a masked byte is a newline
				line[i] = max(byte(i/4), '\n'+1)
			}
			_, _ = w.Write(line)
		}},
		"endless line": {413, 6 * time.Second, func(c *testgateway.SocketClient) {
			w, _ := c.Writer(c.T.Context(), websocket.MessageText)
			_, _ = w.Write(make([]byte, 2<<20))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				// Large replies count against the user's rate, which would refuse the calls that fill the backlog.
				l := newSocketHarness(t, gateway.Limits{UserRate: 10_000})
				test.stall(l.Greet(testgateway.PlanToken("alice", "", time.Hour)))
				if l.WantNoSocketsAfter(test.within); l.Gateway.Inspect().SocketsClosed[test.status] != 1 {
					t.Errorf("no close with %d was counted", test.status)
				}
			})
		})
	}
}

// Whatever a user sends, the node answers with JSON or a named close, runs no forbidden handler, and leaks nothing.
func FuzzSocket(f *testing.F) {
	f.Add(testgateway.CallText(1, "cart.Hang", "{}") + "\n" + testgateway.CallText(2, "room.Say", `[{"a":null}]`))
	f.Add(`{"id":1,"subscribe":{"kind":"room","key":"k","after":"0-0","presence":1}}` + "\n" + `{"id":1,"presence":2}` + "\n" + `{"id":1,"cancel":true}`)
	f.Add(`{"id":1,"call":{"method":"cart.Fail","key":"","stream":true,"params":{"call-id":"1:x","timeout":"1s"}}}` + "\n" + `{"token":"a.b.c"}`)
	f.Fuzz(func(t *testing.T, text string) {
		testcluster.Run(t, func(t *testing.T) {
			l := newSocketHarness(t, gateway.Limits{})
			c := l.Greet(testgateway.PlanToken("alice", "", 3*time.Second)).Send(text)
			for line := c.Next(); !strings.HasPrefix(line, "closed 44"); line = c.Next() {
				if !json.Valid([]byte(line)) {
					t.Fatal(line)
				}
			}
			if len(l.HangStarted) > 0 {
				t.Error("a forbidden handler ran")
			}
		})
	})
}
