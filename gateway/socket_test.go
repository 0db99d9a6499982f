package gateway

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/gateway/internal/usertoken"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/extension"
)

// socketHarness serves the kind room to users, and everything to the token "secret". Its cleanup checks that
// closed sockets hold nothing.
type socketHarness struct {
	*harness
	g *Gateway
}

func newSocketHarness(t *testing.T, limits Limits) *socketHarness {
	l := newHarness(t, 1, Config{})
	n := l.nodes[0]
	host, room := entity.NewHost(n), entity.New[int]("room", entity.InMemory())
	events := entity.NewEvents[int](room)
	entity.NewMethod[int, int](room, "Say").Handle(host, func(ctx *entity.Context, count, seconds *int) (*int, error) {
		time.Sleep(time.Duration(min(uint(*seconds), 4)) * time.Second)
		*count++
		return count, events.Publish(ctx, count)
	})
	entity.NewMethod[int, string](room, "Plan").Handle(host, func(ctx *entity.Context, _, _ *int) (*string, error) {
		return new(ctx.Caller().Claim("plan")), nil
	})
	entity.NewQuery[int, float64](room, "Left").Handle(host, func(ctx *entity.Context, _, _ *int) (*float64, error) {
		deadline, _ := ctx.Deadline()
		return new(time.Until(deadline).Minutes()), nil
	})
	entity.NewQuery[int, string](room, "Text").Handle(host, func(_ *entity.Context, _, size *int) (*string, error) {
		return new(strings.Repeat("x", min(max(*size, 0), 1<<20))), nil
	})
	entity.NewQuery[entity.Access, bool](room, "Authorize").Handle(host, func(ctx *entity.Context, _ *int, _ *entity.Access) (*bool, error) {
		return new(ctx.Caller().Claim("plan") != "banned"), nil
	})
	extension.Of(n).Policy.Set(&policy.Policy{Rules: []policy.Rule{
		{Users: true, Methods: []string{"room.Say", "room.Plan", "room.Left", "room.Text", "room.WatchEvents", "cart.Fail"}},
		{Callers: []string{"*"}, Methods: []string{"room.*", "cart.*"}},
	}})
	g := New(n, Config{Limits: limits, Access: Access{JWT: JWT{Dev: true}, Tokens: []Token{{Name: "backend", Secret: "secret"}, {Secret: "metrics", MetricsOnly: true}}}})
	l.urls[0] = l.listen(g)
	time.Sleep(time.Second)
	s := &socketHarness{l, g}
	t.Cleanup(func() { s.wantNoSocketsAfter(2 * closeTimeout) })
	return s
}

func (l *socketHarness) wantNoSocketsAfter(d time.Duration) {
	l.t.Helper()
	time.Sleep(d)
	quotas := l.g.private.quotas
	if held := fmt.Sprint(l.g.private.sockets.Len(), quotas.Sockets.Used(), quotas.Streams.Used(), quotas.Bodies.Used()); held != "0 0 0 0" {
		l.t.Errorf("sockets, slots, streams and bytes: %s", held)
	}
}

func planToken(sub, plan string, ttl time.Duration) string {
	token, _ := usertoken.IssueDev(object{"sub": sub, "plan": plan, "exp": time.Now().Add(ttl).Unix()})
	return token
}

func helloLine(token string) string { return `{"hello":{"client":"c","token":"` + token + `"}}` }

func callText(id int, method string, request any) string {
	return fmt.Sprintf(`{"id":%d,"call":{"method":%q,"key":"k","request":%v}}`, id, method, request)
}

// socketClient reads, and so answers pings, only within next.
type socketClient struct {
	*websocket.Conn
	t     testing.TB
	lines []string
}

func (l *harness) openSocket() *socketClient {
	l.t.Helper()
	conn, _, err := websocket.Dial(l.t.Context(), l.urls[0]+connectPath, &websocket.DialOptions{HTTPClient: l.client})
	if err != nil {
		l.t.Fatal(err)
	}
	conn.SetReadLimit(-1)
	l.t.Cleanup(func() { _ = conn.CloseNow() })
	return &socketClient{Conn: conn, t: l.t}
}

func (l *harness) greet(token string) *socketClient {
	l.t.Helper()
	return l.openSocket().send(helloLine(token)).want(`^{"hello"`)
}

func (c *socketClient) send(lines ...string) *socketClient {
	_ = c.Write(c.t.Context(), websocket.MessageText, []byte(strings.Join(lines, "\n"))) // next reports a close
	return c
}

// next returns a line, or "closed STATUS".
func (c *socketClient) next() (line string) {
	if len(c.lines) == 0 {
		ctx, cancel := context.WithTimeout(c.t.Context(), 3*time.Minute)
		defer cancel()
		_, text, err := c.Read(ctx)
		if err != nil {
			return fmt.Sprintf("closed %d", websocket.CloseStatus(err))
		}
		c.lines = strings.Split(string(text), "\n")
	}
	line, c.lines = c.lines[0], c.lines[1:]
	return line
}

func (c *socketClient) want(patterns ...string) *socketClient {
	c.t.Helper()
	for _, pattern := range patterns {
		if line := c.next(); !regexp.MustCompile(pattern).MatchString(line) {
			c.t.Fatalf("got %.300s, want %s", line, pattern)
		}
	}
	return c
}

func (c *socketClient) wantClose(status int) {
	c.t.Helper()
	c.want(fmt.Sprint(`^{"error":.*"status":`, status), fmt.Sprint("closed 4", status))
}

func TestSocketCallsMeanWhatHTTPCallsMean(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newTallyHarness(t, true, Config{}).openSocket().send(`{"hello":{}}`, `{"ping":7}`).want(`^{"hello":{"connection":"\w+","max_calls":1024,"max_waits":16384}}$`, `^{"pong":7}$`)
		next := func(members string) *socketClient {
			return c.send(`{"id":1,"call":{"method":"tally.Next","key":"k",` + members + `}}`)
		}
		id := func(d time.Duration) string {
			return fmt.Sprintf(`"params":{"call-id":"%d:x"`, time.Now().Add(d).Unix())
		}
		valid := id(time.Hour)
		next(`"stream":true`).want(`^{"id":1,"chunk":"a\\nb"}$`, `^{"id":1,"reply":1}$`)
		next(valid + `}`).want(`"reply":2}`)
		next(valid + `,"retry":"true"}`).want(`"reply":2}`)
		next(id(-time.Hour) + `}`).want(`"reply":3,"store_time":\d+}`)
		next(id(-time.Hour) + `,"retry":"true"}`).want(`"status":412`)
		next(id(5*time.Second) + `}`).want(`"status":428`)
		for range 2 {
			next(`"params":{"idempotency-key":"i"}`).want(`"reply":4}`)
		}
		next(`"params":{"delay":"1s"}`).want(`"status":400`)
		next(`"params":{"timeout":"1s"}`).want(`"status":504.*"unknown"`)
		c.send(callText(1, "cart.Fail", `{"code":5,"detail":7}`)).want(`"data":7,"retry_after_ms":1500}}`)
		c.send(`{"id":1,"call":{"method":"cart.Add","params":{"peer":"a","meta-x":"100%"}}}`).want(`"x":"100%".*"Connection":"\w+"`)
		c.send(`{"id":1,"subscribe":{"kind":"nothing","key":"k"}}`).want(`"status":404`)
	})
}

func TestSocketOrdersMethodsButNotQueries(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, Limits{})
		c := l.greet("secret")
		c.send(callText(1, "room.Say", 0)).want(`"reply":1}`)
		c.send(callText(1, "room.Say", 2), callText(2, "room.Text", 1)).want(`^{"id":2,"reply":"x","query":true}$`, `"reply":2}`)
		c.send(callText(1, "cart.Hang", "{}"), callText(2, "cart.Add", "{}"), callText(3, "cart.Add", "{}"), callText(4, "cart.Add", "{}"), `{"id":2,"cancel":true}`)
		time.Sleep(time.Second)
		c.send(`{"id":5,"call":{"method":"cart.Add","key":"other"}}`).want(`"id":5,"reply"`)
		c.send(`{"id":1,"cancel":true}`, callText(1, "cart.Add", "{}")).want(`"id":3,"reply"`, `"id":4,"reply"`, `"id":1,"reply"`)
		testkit.Await(t, time.Second, "the canceled handler", l.hangDone)
	})
}

func TestSocketSubscriptionResumesAndUpdatesPresence(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, Limits{})
		alice, bob := l.greet(planToken("alice", "", time.Hour)), l.greet(planToken("bob", "", time.Hour))
		alice.send(`{"id":1,"subscribe":{"kind":"room","key":"k","presence":null}}`).want(`"open"`, `"reset":true`)
		bob.send(callText(1, "room.Say", 0)).want(`"reply"`)
		alice.want(`^{"id":1,"notice":{"type":"event".*"data":1`)
		bob.send(`{"id":1,"subscribe":{"kind":"room","key":"k","presence":"here"}}`).want(`"open"`, `"reset":true`)
		alice.want(`"user":"bob","value":"here"`)
		bob.send(`{"id":1,"presence":"there"}`)
		alice.want(`"value":"there"`)
		_ = bob.CloseNow()
		alice.want(`"left":\["\w+"\]`)
		alice.send(`{"id":1,"presence":"` + strings.Repeat("x", 2000) + `"}`).want(`^{"id":1,"error".*"status":400`)
		alice.send(`{"id":1,"subscribe":{"kind":"room","key":"k","after":"0-0"}}`).want(`"open"`, `"seq":1`)
	})
}

func TestSocketConnectionBelongsToOneUser(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, Limits{})
		of := func(token string) string { return strings.Split(l.openSocket().send(helloLine(token)).next(), `"`)[5] }
		if id := of(planToken("backend", "", time.Hour)); id != of(planToken("backend", "pro", time.Minute)) || id == of(planToken("bob", "", time.Hour)) || id == of("secret") {
			t.Errorf("%s is not stable, or not this user's alone", id)
		}
	})
}

func TestSocketLastsAsLongAsItsCredential(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, Limits{})
		renew := func(sub, plan string) string { return `{"token":"` + planToken(sub, plan, time.Minute) + `"}` }
		c, backend := l.greet(planToken("alice", "", 10*time.Second)), l.greet("secret")
		c.send(`{"id":1,"subscribe":{"kind":"room","key":"k"}}`).want(`"open"`)
		c.send(renew("alice", "pro")).want(`"expires_in":(59|60)`)
		time.Sleep(time.Second)
		backend.send(callText(1, "room.Say", 0)).want(`"reply"`)
		c.want(`"data":1`)
		l.g.SetTokens(nil)
		backend.wantClose(401)
		start := time.Now()
		if c.send(renew("alice", "banned")).want(`"hello"`, `"id":1,"error".*"status":403`); time.Since(start) > 2*time.Second {
			t.Error("the subscription has outlived its claims")
		}
		if c.wantClose(401); time.Since(start).Round(5*time.Second) != time.Minute {
			t.Errorf("closed after %v", time.Since(start))
		}
		l.greet(planToken("alice", "", time.Hour)).send(renew("bob", "")).wantClose(401)
	})
}

func TestSocketCallKeepsTheClaimsWithWhichItArrived(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, Limits{})
		streamed := `{"id":3,"call":{"method":"room.Plan","key":"k","request":0,"stream":true}}`
		l.greet(planToken("alice", "old", time.Hour)).
			send(callText(1, "room.Say", 2), callText(2, "room.Plan", 0), streamed).
			send(`{"token":"`+planToken("alice", "new", time.Hour)+`"}`, callText(4, "room.Plan", 0)).
			want(`"hello"`, `"id":1,"reply"`, `"id":2,"reply":"old"`, `"id":3,"reply":"old"`, `"id":4,"reply":"new"`)
	})
}

func TestSocketCallOutlastsItsTokenOnlyIfTheClaimsWereRenewed(t *testing.T) {
	for plan, want := range map[string]string{"old": `"id":2,"reply":"old"`, "new": `"id":2,"error".*"status":401`} {
		t.Run(plan, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				newSocketHarness(t, Limits{}).greet(planToken("alice", "old", 3*time.Second)).
					send(callText(1, "room.Say", 4), callText(2, "room.Plan", 0)).
					send(`{"token":"`+planToken("alice", plan, time.Hour)+`"}`).
					want(`"hello"`, `"id":1,"reply"`, want)
			})
		})
	}
}

func TestServeWaitsForSocketsToMove(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, Limits{})
		at, served := l.Listen("gateway"), make(chan error, 1)
		ctx, drain := context.WithCancel(t.Context())
		go func() { served <- l.g.ServePublic(ctx, at, nil) }()
		l.urls[0] = "http://" + at.Addr().String()
		l.openSocket().send(helloLine("secret")).wantClose(401)
		token := planToken("alice", "", time.Hour)
		c, silent, _ := l.greet(token), l.openSocket(), l.greet(token) // the last never answers the close
		c.send(callText(1, "room.Say", 4), callText(2, "room.Say", 0), `{"ping":1}`).want("pong")
		drain()
		silent.wantClose(503)
		c.want(`^{"move":true}$`).send(callText(3, "room.Text", 0)).want(`"id":3.*503.*not-executed`, `"id":1,"reply":1`)
		if len(served) > 0 {
			t.Error("Serve has not waited")
		}
		c.want(`"id":2.*503.*not-executed`, "closed 1001")
		if err := testkit.Await(t, shutdownTimeout, "Serve returns", served); err != nil {
			t.Error(err)
		}
	})
}
