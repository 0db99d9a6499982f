package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway/internal/usertoken"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

func jwtOf(sub string) string { return mustGet(usertoken.IssueDev(map[string]any{"sub": sub})) }

func signedIn(sub string, more ...string) []string {
	return append([]string{"Authorization", "Bearer " + jwtOf(sub)}, more...)
}

// listenForUsers lets users call methods with their own keys, and returns the two listeners of a new gateway.
func (l *harness) listenForUsers(cfg Config, methods ...string) (private, public string) {
	for _, n := range l.nodes {
		extension.Of(n).Policy.Set(&policy.Policy{Rules: []policy.Rule{{Users: true, Send: true, Methods: methods, Keys: []string{"{sub}", "{sub}/*"}}}})
	}
	users := Access{JWT: JWT{Dev: true}}.issuers(cfg.Logger) // only the key of dev: origins are treated as in production
	g := newGateway(l.nodes[0], cfg, users)
	return l.listen(g), l.listenOn(func(ctx context.Context, at net.Listener) error { return g.ServePublic(ctx, at, nil) })
}

func (l *harness) wantStatus(status int, method, url string, headers ...string) response {
	l.t.Helper()
	a := l.send(method, url, "", headers...)
	if a.StatusCode != status {
		l.t.Errorf("%s %s with %.40q: %d %.200s; want %d", method, url, headers, a.StatusCode, a.body, status)
	}
	return a
}

func TestAccessMatrixOfUsersOverHTTP(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newPolicyCluster(t)
		allowed := map[string]string{"alice": "Edit WatchEvents", "alice%2F": "Edit WatchEvents ListStates FindStates", "alice2": "", "bob%2F": ""}
		for range c.nodes {
			slices.Reverse(c.nodes) // each key is served once locally and once remotely
			private, public := c.listenForUsers(Config{}, "doc.Edit", "doc.Tail", "doc.WatchEvents", "doc.ListStates", "doc.FindStates")
			for _, url := range []string{private, public} {
				for key, methods := range allowed {
					for endpoint, call := range (&policyCaller{cluster: c, name: jwtOf("alice"), url: url}).endpoints(t.Context(), key) {
						if !strings.Contains(endpoint, "HTTP") || endpoint == "Tail HTTP" && url == public {
							continue
						}
						before, err := c.runs.Load(), call()
						time.Sleep(200 * time.Millisecond) // for the delivery of a message
						denied := errors.Is(err, rpc.PermissionDenied) && c.runs.Load() == before
						if want := strings.Contains(methods, strings.Fields(endpoint)[0]); want && err != nil || !want && !denied {
							t.Errorf("%s with %s: %v; want allowed: %v", endpoint, key, err, want)
						}
					}
				}
			}
		}
	})
}

// userRoutes are the ids of the routes that users may reach.
var userRoutes = []string{"call", "connect", "getLiveness", "getReadiness", "listEntities", "subscribe", "watch"}

func TestPublicListenerMountsOnlyUserRoutes(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 1, Config{})
		g := New(l.nodes[0], Config{Access: Access{JWT: JWT{Dev: true}, Tokens: testTokens()}})
		var mounted []string
		for _, rt := range g.public.router.Routes() {
			mounted = append(mounted, rt.ID)
		}
		if slices.Sort(mounted); !slices.Equal(mounted, userRoutes) {
			t.Errorf("the public listener has the routes %q; want %q", mounted, userRoutes)
		}
		public := l.listenOn(func(ctx context.Context, at net.Listener) error { return g.ServePublic(ctx, at, nil) })
		for _, path := range []string{"/", "/console/app.js"} {
			l.wantStatus(404, "GET", public+path, "Accept", "text/html")
		}
		l.wantStatus(404, "POST", public+"/v1/dev/token")
	})
}

func TestUsersReachOnlyTheirRoutesAndParameters(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 1, Config{})
		private, public := l.listenForUsers(Config{Access: Access{Tokens: testTokens()}}, "cart.Add")
		for _, rt := range newIdleGateway(t).private.router.Routes() {
			if !slices.Contains(userRoutes, rt.ID) {
				l.wantStatus(403, rt.Methods[0], private+rt.Path, signedIn("alice")...)
				l.wantStatus(404, rt.Methods[0], public+rt.Path, append(bearerOf(rpc.RoleAdmin), "Accept", "text/html")...)
			}
		}
		l.wantStatus(404, "POST", public+"/v1/dev/token")
		l.wantStatus(404, "GET", public+"/v1/entities/cart/%2F", signedIn("alice")...)
		add := public + "/v1/call/cart.Add?key=alice"
		l.wantStatus(401, "POST", add)
		l.wantStatus(401, "POST", add, bearerOf(rpc.RoleAdmin)...)
		for _, name := range []string{"peer", "any", "priority", "hedge", "idempotent", "owner-only", "from-handler", "transaction"} {
			l.wantStatus(403, "POST", add+"&"+name, signedIn("alice")...)
		}
		l.wantStatus(403, "POST", add, signedIn("alice", "Mesh-Meta-User", "bob")...)
		a := l.wantStatus(200, "POST", add, signedIn("alice", "Baggage", "user=bob", "Mesh-Timeout", "1s")...)
		if b := decoded[basket](t, a); b.Caller.Role != rpc.RoleUser || b.Caller.Claim("sub") != "alice" || len(b.Meta) > 0 || strings.Contains(fmt.Sprint(a.Header), "Mesh-") {
			t.Error(a.Header, a.body)
		}
		existing := l.wantStatus(403, "POST", public+"/v1/call/cart.Raw?key=alice", signedIn("alice")...)
		for path, method := range map[string]string{"call/no.Such?key=alice": "POST", "call/mesh.Members?key=alice": "POST", "entities/no": "GET", "entities/no/alice/events": "GET"} {
			if a := l.send(method, public+"/v1/"+path, "", signedIn("alice")...); a.body != existing.body {
				t.Errorf("%s tells what exists: %s", path, a.body)
			}
		}
	})
}

func TestBadTokensAndUsersPagesAreNeverAdmins(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var log testkit.Log
		const page, add = "https://app.example", "/v1/call/cart.Add?key=alice"
		l := newHarness(t, 1, Config{})
		open, public := l.listenForUsers(Config{Access: Access{Origins: []string{page}}, Logger: zerolog.New(&log)}, "cart.Add")
		expired := mustGet(usertoken.IssueDev(map[string]any{"sub": "alice", "exp": 1}))
		l.wantStatus(200, "POST", open+add)
		l.wantStatus(401, "POST", l.urls[0]+add, signedIn("alice")...) // it has no issuer
		l.wantStatus(401, "POST", public+add+"&access_token="+jwtOf("alice"))
		for _, at := range []string{open + add, public + add} {
			l.wantStatus(401, "POST", at, "Authorization", "Bearer "+expired)
			l.wantStatus(401, "POST", at, "Origin", page)
			l.wantStatus(401, "POST", at, "Origin", page, "Authorization", "Bearer undefined")
			l.wantStatus(204, "OPTIONS", at, "Origin", page, "Access-Control-Request-Method", "POST")
			l.wantStatus(200, "POST", at, signedIn("alice", "Origin", page)...)
			l.wantStatus(403, "POST", at, signedIn("bob")...)
			for _, origin := range []string{page + ".evil", "null", "http://localhost:5173"} {
				l.wantStatus(403, "POST", at, signedIn("alice", "Origin", origin)...)
			}
		}
		if text := log.String() + l.Log("a").String(); !strings.Contains(text, "has expired") || strings.Contains(text, "eyJ") {
			t.Errorf("want the reason, and no token, in the log: %s", text)
		}
		ops := []Token{{Name: "ops", Role: rpc.RoleAdmin, Secret: "secret"}}
		keyless := l.listen(New(l.nodes[0], Config{Access: Access{Tokens: ops, JWT: JWT{Issuer: "i", Audience: "a", KeyFile: "missing"}}}))
		l.wantStatus(503, "POST", keyless+add, signedIn("alice")...)
		l.wantStatus(404, "POST", keyless+"/v1/dev/token", "Authorization", "Bearer secret")
		if !strings.Contains(l.send("GET", keyless+"/metrics", "", "Authorization", "Bearer secret").body, "\nmeshnode_jwt_keys_failing 1") {
			t.Error("no metric reports the missing keys")
		}
	})
}

func TestDevIssuesTokensToLocalPages(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 2, Config{Access: Access{JWT: JWT{Dev: true}}})
		l.listenForUsers(Config{}, "cart.Add")
		const page = "http://localhost:5173"
		token := decoded[map[string]string](t, l.send("POST", l.urls[0]+"/v1/dev/token", `{"sub":"alice"}`, "Origin", page))["token"]
		l.wantStatus(200, "POST", l.urls[1]+"/v1/call/cart.Add?key=alice", "Origin", page, "Authorization", "Bearer "+token)
		l.wantStatus(401, "GET", l.urls[0]+"/v1/members", "Origin", page)
		l.wantStatus(400, "POST", l.urls[0]+"/v1/dev/token")
		l.wantStatus(403, "POST", l.urls[0]+"/v1/dev/token", "Origin", "http://localhost.evil.example")
	})
}

func TestLimitsApplyToEachUser(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newPolicyCluster(t)
		limits := Limits{MaxStreams: 6, UserStreams: 2, UserRate: 3, UserBody: 4000, UserBytes: 2000}
		private, public := c.listenForUsers(Config{Limits: limits}, "doc.Peek", "doc.WatchEvents")
		peek := func(user string, size int) int {
			return c.send("POST", public+"/v1/call/doc.Peek?key="+user, strings.Repeat(" ", size)+"1", signedIn(user)...).StatusCode
		}
		for _, want := range []int{6, 3, 3, 3} {
			n := 0
			for n < 10 && peek("alice", 0) == http.StatusOK {
				n++
			}
			if n != want || peek("bob", 0) != http.StatusOK {
				t.Errorf("%d calls, want %d, and one of another user", n, want)
			}
			time.Sleep(time.Second)
		}
		if got := fmt.Sprint(peek("bob", 1000), peek("bob", 3000), peek("bob", 5000)); got != "200 429 413" {
			t.Error(got)
		}
		c.urls[0] = public
		var open []int
		for _, user := range strings.Fields("a b c d e") {
			open = append(open, c.openAll(t, "/v1/entities/doc/"+user+"/events", signedIn(user)...))
		}
		c.urls[0] = private
		if got := fmt.Sprint(open, c.openAll(t, "/v1/events")); got != "[2 2 1 1 0] 6" {
			t.Errorf("the streams of users, and then of the other listener: %s", got)
		}
		for _, line := range []string{"meshnode_http_streams 12", "meshnode_http_user_limited_total 8", `{status="413"} 1`} {
			if !strings.Contains(c.send("GET", private+"/metrics", "").body, line) {
				t.Errorf("/metrics lacks %s", line)
			}
		}
	})
}

func TestUsersSubscriptionEndsWithItsTokenOrRule(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newPolicyCluster(t)
		_, public := c.listenForUsers(Config{}, "doc.WatchEvents")
		events, expiry := public+"/v1/entities/doc/alice/events", time.Now().Unix()+3
		c.client.Timeout = time.Minute
		c.wantStatus(200, "GET", events, "Authorization", "Bearer "+mustGet(usertoken.IssueDev(map[string]any{"sub": "alice", "exp": expiry})))
		if late := time.Now().Unix() - expiry; late != 0 {
			t.Errorf("it has ended %d s after the expiry", late)
		}
		for _, n := range c.nodes {
			time.AfterFunc(time.Second, func() { extension.Of(n).Policy.Set(new(policy.Policy)) })
		}
		if a := c.wantStatus(200, "GET", events, signedIn("alice")...); !strings.Contains(a.body, "PermissionDenied") {
			t.Error(a.body)
		}
	})
}

func TestProxyToAnOpenPortMakesNoAdmins(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 1, Config{Access: Access{JWT: JWT{Issuer: "i", Audience: "a", KeyFile: "missing"}}})
		l.wantStatus(401, "GET", l.urls[0]+"/v1/members") // A proxy need not leave a mark.
		l.wantStatus(401, "POST", l.urls[0]+"/v1/call/cart.Add?key=alice")
		dev := l.listen(New(l.nodes[0], Config{Access: Access{JWT: JWT{Issuer: "i", Audience: "a", KeyFile: "missing", Dev: true}}}))
		l.wantStatus(200, "GET", dev+"/v1/members")
		l.wantStatus(401, "GET", dev+"/v1/members", "X-Forwarded-For", "192.0.2.1")
	})
}

func TestRefusedMessagesOfUsersAreCounted(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newPolicyCluster(t)
		_, public := c.listenForUsers(Config{}, "doc.Edit")
		a := c.send("POST", public+"/v1/call/doc.Edit?key=alice&durable&delay=800h", "1", signedIn("alice")...)
		if !slices.ContainsFunc(c.nodes, func(n *node.Node) bool {
			return strings.Contains(c.send("GET", c.listen(New(n, Config{}))+"/metrics", "").body, "\nmeshnode_queue_user_limited_total 1")
		}) {
			t.Errorf("no metric counts %s", a.body)
		}
	})
}
