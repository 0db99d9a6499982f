package gatewaytest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
)

func newSocketHarness(t *testing.T, limits gateway.Limits) *testgateway.Sockets {
	return testgateway.NewSockets(t, hostRoom, limits)
}

func hostRoom(n *node.Node) {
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
}

func TestSocketCallsMeanWhatHTTPCallsMean(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newTallyHarness(t, true, gateway.Config{}).OpenSocket().Send(`{"hello":{}}`, `{"ping":7}`).Want(`^{"hello":{"connection":"\w+","max_calls":1024,"max_waits":16384}}$`, `^{"pong":7}$`)
		next := func(members string) *testgateway.SocketClient {
			return c.Send(`{"id":1,"call":{"method":"tally.Next","key":"k",` + members + `}}`)
		}
		id := func(d time.Duration) string {
			return fmt.Sprintf(`"params":{"call-id":"%d:x"`, time.Now().Add(d).Unix())
		}
		valid := id(time.Hour)
		next(`"stream":true`).Want(`^{"id":1,"chunk":"a\\nb"}$`, `^{"id":1,"reply":1}$`)
		next(valid + `}`).Want(`"reply":2}`)
		next(valid + `,"retry":"true"}`).Want(`"reply":2}`)
		next(id(-time.Hour) + `}`).Want(`"reply":3,"store_time":\d+}`)
		next(id(-time.Hour) + `,"retry":"true"}`).Want(`"status":412`)
		next(id(5*time.Second) + `}`).Want(`"status":428`)
		for range 2 {
			next(`"params":{"idempotency-key":"i"}`).Want(`"reply":4}`)
		}
		next(`"params":{"delay":"1s"}`).Want(`"status":400`)
		next(`"params":{"timeout":"1s"}`).Want(`"status":504.*"unknown"`)
		c.Send(testgateway.CallText(1, "cart.Fail", `{"code":5,"detail":7}`)).Want(`"data":7,"retry_after_ms":1500}}`)
		c.Send(`{"id":1,"call":{"method":"cart.Add","params":{"peer":"a","meta-x":"100%"}}}`).Want(`"x":"100%".*"Connection":"\w+"`)
		c.Send(`{"id":1,"subscribe":{"kind":"nothing","key":"k"}}`).Want(`"status":404`)
	})
}

func TestSocketOrdersMethodsButNotQueries(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, gateway.Limits{})
		c := l.Greet("secret")
		c.Send(testgateway.CallText(1, "room.Say", 0)).Want(`"reply":1}`)
		c.Send(testgateway.CallText(1, "room.Say", 2), testgateway.CallText(2, "room.Text", 1)).Want(`^{"id":2,"reply":"x","query":true}$`, `"reply":2}`)
		c.Send(testgateway.CallText(1, "cart.Hang", "{}"), testgateway.CallText(2, "cart.Add", "{}"), testgateway.CallText(3, "cart.Add", "{}"), testgateway.CallText(4, "cart.Add", "{}"), `{"id":2,"cancel":true}`)
		time.Sleep(time.Second)
		c.Send(`{"id":5,"call":{"method":"cart.Add","key":"other"}}`).Want(`"id":5,"reply"`)
		c.Send(`{"id":1,"cancel":true}`, testgateway.CallText(1, "cart.Add", "{}")).Want(`"id":3,"reply"`, `"id":4,"reply"`, `"id":1,"reply"`)
		testkit.Await(t, time.Second, "the canceled handler", l.HangDone)
	})
}

func TestSocketSubscriptionResumesAndUpdatesPresence(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, gateway.Limits{})
		alice, bob := l.Greet(testgateway.PlanToken("alice", "", time.Hour)), l.Greet(testgateway.PlanToken("bob", "", time.Hour))
		alice.Send(`{"id":1,"subscribe":{"kind":"room","key":"k","presence":null}}`).Want(`"open"`, `"reset":true`)
		bob.Send(testgateway.CallText(1, "room.Say", 0)).Want(`"reply"`)
		alice.Want(`^{"id":1,"notice":{"type":"event".*"data":1`)
		bob.Send(`{"id":1,"subscribe":{"kind":"room","key":"k","presence":"here"}}`).Want(`"open"`, `"reset":true`)
		alice.Want(`"user":"bob","value":"here"`)
		bob.Send(`{"id":1,"presence":"there"}`)
		alice.Want(`"value":"there"`)
		_ = bob.CloseNow()
		alice.Want(`"left":\["\w+"\]`)
		alice.Send(`{"id":1,"presence":"` + strings.Repeat("x", 2000) + `"}`).Want(`^{"id":1,"error".*"status":400`)
		alice.Send(`{"id":1,"subscribe":{"kind":"room","key":"k","after":"0-0"}}`).Want(`"open"`, `"seq":1`)
	})
}

func TestSocketLastsAsLongAsItsCredential(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, gateway.Limits{})
		renew := func(sub, plan string) string {
			return `{"token":"` + testgateway.PlanToken(sub, plan, time.Minute) + `"}`
		}
		c, backend := l.Greet(testgateway.PlanToken("alice", "", 10*time.Second)), l.Greet("secret")
		c.Send(`{"id":1,"subscribe":{"kind":"room","key":"k"}}`).Want(`"open"`)
		c.Send(renew("alice", "pro")).Want(`"expires_in":(59|60)`)
		time.Sleep(time.Second)
		backend.Send(testgateway.CallText(1, "room.Say", 0)).Want(`"reply"`)
		c.Want(`"data":1`)
		l.Gateway.SetTokens(nil)
		backend.WantClose(401)
		start := time.Now()
		if c.Send(renew("alice", "banned")).Want(`"hello"`, `"id":1,"error".*"status":403`); time.Since(start) > 2*time.Second {
			t.Error("the subscription has outlived its claims")
		}
		if c.WantClose(401); time.Since(start).Round(5*time.Second) != time.Minute {
			t.Errorf("closed after %v", time.Since(start))
		}
		l.Greet(testgateway.PlanToken("alice", "", time.Hour)).Send(renew("bob", "")).WantClose(401)
	})
}

func TestSocketCallKeepsTheClaimsWithWhichItArrived(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, gateway.Limits{})
		streamed := `{"id":3,"call":{"method":"room.Plan","key":"k","request":0,"stream":true}}`
		l.Greet(testgateway.PlanToken("alice", "old", time.Hour)).
			Send(testgateway.CallText(1, "room.Say", 2), testgateway.CallText(2, "room.Plan", 0), streamed).
			Send(`{"token":"`+testgateway.PlanToken("alice", "new", time.Hour)+`"}`, testgateway.CallText(4, "room.Plan", 0)).
			Want(`"hello"`, `"id":1,"reply"`, `"id":2,"reply":"old"`, `"id":3,"reply":"old"`, `"id":4,"reply":"new"`)
	})
}

func TestSocketCallOutlastsItsTokenOnlyIfTheClaimsWereRenewed(t *testing.T) {
	for plan, want := range map[string]string{"old": `"id":2,"reply":"old"`, "new": `"id":2,"error".*"status":401`} {
		t.Run(plan, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				newSocketHarness(t, gateway.Limits{}).Greet(testgateway.PlanToken("alice", "old", 3*time.Second)).
					Send(testgateway.CallText(1, "room.Say", 4), testgateway.CallText(2, "room.Plan", 0)).
					Send(`{"token":"`+testgateway.PlanToken("alice", plan, time.Hour)+`"}`).
					Want(`"hello"`, `"id":1,"reply"`, want)
			})
		})
	}
}

func TestServeWaitsForSocketsToMove(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newSocketHarness(t, gateway.Limits{})
		at, served := l.Listen("gateway"), make(chan error, 1)
		ctx, drain := context.WithCancel(t.Context())
		go func() { served <- l.Gateway.ServePublic(ctx, at, nil) }()
		l.URLs[0] = "http://" + at.Addr().String()
		l.OpenSocket().Send(testgateway.HelloLine("secret")).WantClose(401)
		token := testgateway.PlanToken("alice", "", time.Hour)
		c, silent, _ := l.Greet(token), l.OpenSocket(), l.Greet(token) // the last never answers the close
		c.Send(testgateway.CallText(1, "room.Say", 4), testgateway.CallText(2, "room.Say", 0), `{"ping":1}`).Want("pong")
		drain()
		silent.WantClose(503)
		c.Want(`^{"move":true}$`).Send(testgateway.CallText(3, "room.Text", 0)).Want(`"id":3.*503.*not-executed`, `"id":1,"reply":1`)
		if len(served) > 0 {
			t.Error("Serve has not waited")
		}
		c.Want(`"id":2.*503.*not-executed`, "closed 1001")
		if err := testkit.Await(t, testgateway.ShutdownTimeout, "Serve returns", served); err != nil {
			t.Error(err)
		}
	})
}
