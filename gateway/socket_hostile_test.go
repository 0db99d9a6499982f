package gateway

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
)

func TestSocketClosesOnBadInput(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, Limits{MaxBody: 1000})
		for first, status := range map[string]int{
			callText(1, "cart.Hang", "{}"): 400, `{"hello":{}}`: 401, helloLine("wrong"): 401, helloLine("metrics"): 403,
			helloLine(planToken("alice", "", -time.Second)): 401, helloLine(strings.Repeat("x", maxHello)): 413,
		} {
			l.openSocket().send(first, callText(1, "cart.Hang", "{}")).wantClose(status)
		}
		if len(l.hangStarted) > 0 {
			t.Error("a handler ran without a valid hello")
		}
		hang := callText(1, "cart.Hang", "{}")
		for _, line := range []string{"{", helloLine("secret"), callText(0, "cart.Add", 0), callText(-1, "cart.Add", 0), hang + "\n" + hang} {
			l.greet("secret").send(line).wantClose(400)
		}
		l.greet("secret").send(callText(1, "cart.Add", `"`+strings.Repeat("x", 1000)+`"`)).want(`"id":1.*413`).send(strings.Repeat(" ", 2*maxHello)).wantClose(413)
		c := l.greet("secret")
		_ = c.Write(t.Context(), websocket.MessageBinary, []byte(`{"ping":1}`))
		c.wantClose(400)
		for status, origin := range map[int]string{403: "https://evil.example", 400: ""} {
			if got := l.send(http.MethodGet, l.urls[0]+connectPath+"?token=x", "", "Origin", origin, "Upgrade", "websocket"); got.StatusCode != status {
				t.Errorf("origin %q: %s", origin, got.Status)
			}
		}
	})
}

func TestSocketOutlivesUnknownOperations(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newSocketHarness(t, Limits{}).greet("secret")
		c.send(`{"id":1,"newer":{}}`).want(`"id":1.*501`)
		c.send(`{"newer":1}`, `{"ping":1}`).want("pong")
	})
}

func TestSocketsWithoutHelloAreDisplaced(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, Limits{MaxConns: 4})
		early, last := l.greet("secret"), l.openSocket()
		for range 20 {
			last = l.openSocket()
			time.Sleep(10 * time.Millisecond)
		}
		if n := l.g.private.sockets.Len(); n > 5 {
			t.Errorf("%d sockets are open", n)
		}
		l.greet("secret")
		last.wantClose(408)
		early.send(`{"ping":1}`).want("pong")
	})
}

func TestSocketLimitsUsers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l, token := newSocketHarness(t, Limits{UserConns: 1, UserStreams: 1, UserRate: 3}), planToken("alice", "", time.Hour)
		c := l.greet(token)
		l.openSocket().send(helloLine(token)).wantClose(429)
		c.send(`{"id":1,"subscribe":{"kind":"room","key":"k"}}`).want(`"open"`)
		c.send(`{"id":2,"subscribe":{"kind":"room","key":"k"}}`).want(`"status":429`)
		c.send(`{"id":2,"subscribe":{"kind":"nothing","key":"k"}}`).want(`"status":403`)
		c.send(callText(2, "cart.Hang", "{}")).want(`"status":403`)
		c.send(callText(2, "cart.Fail", `{"code":13}`)).want(`"detail":"internal server error"`)
		for _, name := range []string{"priority", "peer", "meta-x", "from-handler"} {
			c.send(`{"id":2,"call":{"method":"room.Say","key":"k","params":{"` + name + `":""}}}`).want(`"status":403`)
		}
		c.send(callText(2, "room.Text", 3*frameSize)).want(`x","query":true}`)
		c.send(callText(2, "room.Text", 0)).want(`"status":429.*"retry_after_ms":1000`)
		start := time.Now()
		if c.send(strings.Repeat("\n", 4*maxLineRate), `{"ping":1}`).want("pong"); time.Since(start) < 3*time.Second {
			t.Errorf("a flood was read in %v", time.Since(start))
		}
	})
}

func TestUsersCannotExtendTimeouts(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newSocketHarness(t, Limits{}).greet(jwtOf("alice"))
		const call = `{"id":1,"call":{"method":"room.Left","key":"k","request":0,"params":`
		c.send(call + `{"timeout":"1h"}}}`).want(`"reply":0\.`)
	})
}

func TestSocketThrottlesEmptyFrames(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c, start := newSocketHarness(t, Limits{}).greet(jwtOf("alice")), time.Now()
		if c.send(strings.Repeat(" ", 1<<19) + `{"ping":1}`).want("pong"); time.Since(start) >= time.Second {
			t.Errorf("a long line was read in %v", time.Since(start))
		}
		w, _ := c.Writer(t.Context(), websocket.MessageText)
		for range maxFraming { // of six bytes each
			_, _ = w.Write(nil)
		}
		_ = w.Close()
		if c.send(`{"ping":1}`).want("pong"); time.Since(start) < 3*time.Second {
			t.Errorf("a flood was read in %v", time.Since(start))
		}
	})
}

func TestSubscriptionsLeaveASocketRoomForCalls(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var lines []string
		for id := range maxOperations {
			lines = append(lines, fmt.Sprintf(`{"id":%d,"subscribe":{"kind":"room","key":"k%[1]d"}}`, id+1))
		}
		c := newSocketHarness(t, Limits{}).greet("secret").send(lines...)
		for range maxOperations {
			c.want(`"open"`)
		}
		c.send(callText(maxOperations+1, "room.Say", 0)).want(`"id":1025,"reply":1`)
	})
}

func TestLargeRepliesWaitForABackendThatReadsLate(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newSocketHarness(t, Limits{MaxBodies: 1 << 20}).openSocket()
		c.send(`{"hello":{"token":"secret","unordered":true}}`).want(`"max_calls":8192`)
		c.SetReadLimit(-1)
		c.send(callText(100, "cart.Hang", "{}"), callText(101, "cart.Add", "{}")).want(`"id":101,"reply"`)
		for id := range 40 {
			c.send(callText(id+1, "room.Text", 512<<10))
		}
		time.Sleep(time.Second)
		for range 40 {
			c.want(`^{"id":\d+,"reply"`)
		}
	})
}

func TestStalledSocketsAreClosed(t *testing.T) {
	request := func(c *socketClient, replies int) {
		for id := range replies {
			c.send(callText(id+1, "room.Text", 512<<10))
			time.Sleep(time.Millisecond) // The reply is queued before the next call, whatever the scheduler does.
		}
	}
	for name, test := range map[string]struct {
		status int
		within time.Duration
		stall  func(*socketClient)
	}{
		"silent":              {408, 36 * time.Second, func(*socketClient) {}},
		"never reads":         {408, 25 * time.Second, func(c *socketClient) { request(c, 10) }},
		"exceeds its backlog": {429, 6 * time.Second, func(c *socketClient) { request(c, 24) }},
		"never ends a line": {408, 30 * time.Second, func(c *socketClient) {
			w, _ := c.Writer(c.t.Context(), websocket.MessageText)
			line := make([]byte, 2*maxHello)
			for i := range line { // with almost any mask, a masked byte is a newline
				line[i] = max(byte(i/4), '\n'+1)
			}
			_, _ = w.Write(line)
		}},
		"endless line": {413, 6 * time.Second, func(c *socketClient) {
			w, _ := c.Writer(c.t.Context(), websocket.MessageText)
			_, _ = w.Write(make([]byte, 2<<20))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				// Large replies count against the user's rate, which would refuse the calls that fill the backlog.
				l := newSocketHarness(t, Limits{UserRate: 10_000})
				test.stall(l.greet(planToken("alice", "", time.Hour)))
				if l.wantNoSocketsAfter(test.within); l.g.stats.socketsClosed[test.status].Load() != 1 {
					t.Errorf("no close with %d was counted", test.status)
				}
			})
		})
	}
}

// Whatever a user sends, the node answers with JSON or a named close, runs no forbidden handler, and leaks nothing.
func FuzzSocket(f *testing.F) {
	f.Add(callText(1, "cart.Hang", "{}") + "\n" + callText(2, "room.Say", `[{"a":null}]`))
	f.Add(`{"id":1,"subscribe":{"kind":"room","key":"k","after":"0-0","presence":1}}` + "\n" + `{"id":1,"presence":2}` + "\n" + `{"id":1,"cancel":true}`)
	f.Add(`{"id":1,"call":{"method":"cart.Fail","key":"","stream":true,"params":{"call-id":"1:x","timeout":"1s"}}}` + "\n" + `{"token":"a.b.c"}`)
	f.Fuzz(func(t *testing.T, text string) {
		testcluster.Run(t, func(t *testing.T) {
			l := newSocketHarness(t, Limits{})
			c := l.greet(planToken("alice", "", 3*time.Second)).send(text)
			for line := c.next(); !strings.HasPrefix(line, "closed 44"); line = c.next() {
				if !json.Valid([]byte(line)) {
					t.Fatal(line)
				}
			}
			if len(l.hangStarted) > 0 {
				t.Error("a forbidden handler ran")
			}
		})
	})
}
