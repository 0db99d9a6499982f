package gateway_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// userRoutes are the ids of the routes that users may reach.
var userRoutes = []string{"call", "connect", "getLiveness", "getReadiness", "listEntities", "subscribe", "watch"}

func TestPublicListenerMountsOnlyUserRoutes(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		g := gateway.New(l.Members[0], gateway.Config{Access: gateway.Access{JWT: gateway.JWT{Dev: true}, Tokens: testgateway.Tokens()}})
		var mounted []string
		for _, rt := range g.PublicRouter().Routes() {
			mounted = append(mounted, rt.ID)
		}
		if slices.Sort(mounted); !slices.Equal(mounted, userRoutes) {
			t.Errorf("the public listener has the routes %q; want %q", mounted, userRoutes)
		}
		public := l.ServePublic(g)
		for _, path := range []string{"/", "/console/app.js"} {
			l.WantStatus(404, "GET", public+path, "Accept", "text/html")
		}
		l.WantStatus(404, "POST", public+"/v1/dev/token")
	})
}

func TestUsersReachOnlyTheirRoutesAndParameters(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		l.AllowUsers("cart.Add")
		g := gateway.NewWithDevKey(l.Members[0], gateway.Config{Access: gateway.Access{Tokens: testgateway.Tokens()}})
		private, public := l.Serve(g), l.ServePublic(g)
		for _, rt := range testgateway.Idle(t).Inspect().Routes {
			if !slices.Contains(userRoutes, rt.ID) {
				l.WantStatus(403, rt.Methods[0], private+rt.Path, testgateway.SignedIn("alice")...)
				l.WantStatus(404, rt.Methods[0], public+rt.Path, append(testgateway.BearerOf(rpc.RoleAdmin), "Accept", "text/html")...)
			}
		}
		l.WantStatus(404, "POST", public+"/v1/dev/token")
		l.WantStatus(404, "GET", public+"/v1/entities/cart/%2F", testgateway.SignedIn("alice")...)
		add := public + "/v1/call/cart.Add?key=alice"
		l.WantStatus(401, "POST", add)
		l.WantStatus(401, "POST", add, testgateway.BearerOf(rpc.RoleAdmin)...)
		for _, name := range []string{"peer", "any", "priority", "hedge", "idempotent", "owner-only", "from-handler", "transaction"} {
			l.WantStatus(403, "POST", add+"&"+name, testgateway.SignedIn("alice")...)
		}
		l.WantStatus(403, "POST", add, testgateway.SignedIn("alice", "Mesh-Meta-User", "bob")...)
		a := l.WantStatus(200, "POST", add, testgateway.SignedIn("alice", "Baggage", "user=bob", "Mesh-Timeout", "1s")...)
		if b := testgateway.Decoded[testgateway.Basket](t, a); b.Caller.Role != rpc.RoleUser || b.Caller.Claim("sub") != "alice" || len(b.Meta) > 0 || strings.Contains(fmt.Sprint(a.Header), "Mesh-") {
			t.Error(a.Header, a.Text)
		}
		existing := l.WantStatus(403, "POST", public+"/v1/call/cart.Raw?key=alice", testgateway.SignedIn("alice")...)
		for path, method := range map[string]string{"call/no.Such?key=alice": "POST", "call/mesh.Members?key=alice": "POST", "entities/no": "GET", "entities/no/alice/events": "GET"} {
			if a := l.Send(method, public+"/v1/"+path, "", testgateway.SignedIn("alice")...); a.Text != existing.Text {
				t.Errorf("%s tells what exists: %s", path, a.Text)
			}
		}
	})
}

func TestBadTokensAndUsersPagesAreNeverAdmins(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var log testkit.Log
		const page, add = "https://app.example", "/v1/call/cart.Add?key=alice"
		l := testgateway.New(t, 1, gateway.Config{})
		l.AllowUsers("cart.Add")
		g := gateway.NewWithDevKey(l.Members[0], gateway.Config{Access: gateway.Access{Origins: []string{page}}, Logger: zerolog.New(&log)})
		open, public := l.Serve(g), l.ServePublic(g)
		expired := testgateway.DevToken(map[string]any{"sub": "alice", "exp": 1})
		l.WantStatus(200, "POST", open+add)
		l.WantStatus(401, "POST", l.URLs[0]+add, testgateway.SignedIn("alice")...) // it has no issuer
		l.WantStatus(401, "POST", public+add+"&access_token="+testgateway.JWTOf("alice"))
		for _, at := range []string{open + add, public + add} {
			l.WantStatus(401, "POST", at, "Authorization", "Bearer "+expired)
			l.WantStatus(401, "POST", at, "Origin", page)
			l.WantStatus(401, "POST", at, "Origin", page, "Authorization", "Bearer undefined")
			l.WantStatus(204, "OPTIONS", at, "Origin", page, "Access-Control-Request-Method", "POST")
			l.WantStatus(200, "POST", at, testgateway.SignedIn("alice", "Origin", page)...)
			l.WantStatus(403, "POST", at, testgateway.SignedIn("bob")...)
			for _, origin := range []string{page + ".evil", "null", "http://localhost:5173"} {
				l.WantStatus(403, "POST", at, testgateway.SignedIn("alice", "Origin", origin)...)
			}
		}
		if text := log.String() + l.Log("a").String(); !strings.Contains(text, "has expired") || strings.Contains(text, "eyJ") {
			t.Errorf("want the reason, and no token, in the log: %s", text)
		}
		ops := []gateway.Token{{Name: "ops", Role: rpc.RoleAdmin, Secret: "secret"}}
		keyless := l.Serve(gateway.New(l.Members[0], gateway.Config{Access: gateway.Access{Tokens: ops, JWT: gateway.JWT{Issuer: "i", Audience: "a", KeyFile: "missing"}}}))
		l.WantStatus(503, "POST", keyless+add, testgateway.SignedIn("alice")...)
		l.WantStatus(404, "POST", keyless+"/v1/dev/token", "Authorization", "Bearer secret")
		if !strings.Contains(l.Send("GET", keyless+"/metrics", "", "Authorization", "Bearer secret").Text, "\nmeshnode_jwt_keys_failing 1") {
			t.Error("no metric reports the missing keys")
		}
	})
}

func TestDevIssuesTokensToLocalPages(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{Access: gateway.Access{JWT: gateway.JWT{Dev: true}}})
		l.AllowUsers("cart.Add")
		const page = "http://localhost:5173"
		token := testgateway.Decoded[map[string]string](t, l.Send("POST", l.URLs[0]+"/v1/dev/token", `{"sub":"alice"}`, "Origin", page))["token"]
		l.WantStatus(200, "POST", l.URLs[1]+"/v1/call/cart.Add?key=alice", "Origin", page, "Authorization", "Bearer "+token)
		l.WantStatus(401, "GET", l.URLs[0]+"/v1/members", "Origin", page)
		l.WantStatus(400, "POST", l.URLs[0]+"/v1/dev/token")
		l.WantStatus(403, "POST", l.URLs[0]+"/v1/dev/token", "Origin", "http://localhost.evil.example")
	})
}

func TestProxyToAnOpenPortMakesNoAdmins(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{Access: gateway.Access{JWT: gateway.JWT{Issuer: "i", Audience: "a", KeyFile: "missing"}}})
		l.WantStatus(401, "GET", l.URLs[0]+"/v1/members") // A proxy need not leave a mark.
		l.WantStatus(401, "POST", l.URLs[0]+"/v1/call/cart.Add?key=alice")
		dev := l.Serve(gateway.New(l.Members[0], gateway.Config{Access: gateway.Access{JWT: gateway.JWT{Issuer: "i", Audience: "a", KeyFile: "missing", Dev: true}}}))
		l.WantStatus(200, "GET", dev+"/v1/members")
		l.WantStatus(403, "GET", dev+"/v1/members", "X-Forwarded-For", "192.0.2.1")
		// A user's token gets as far as its verification, which lacks the issuer's keys.
		l.WantStatus(503, "POST", dev+"/v1/call/cart.Add?key=alice", testgateway.SignedIn("alice", "X-Forwarded-For", "192.0.2.1")...)
	})
}

// Entra ID lists up to 200 groups in a token, beside about 2 KB of other claims and the signature.
func TestTokenWithManyGroups(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{})
		private, public := l.ServeUsers(gateway.Config{}, "cart.Add")
		tokenWith := func(groups int) string {
			ids := slices.Repeat([]string{"01234567-89ab-cdef-0123-456789abcdef"}, groups)
			return testgateway.DevToken(map[string]any{"sub": "alice", "groups": ids, "other": strings.Repeat("x", 1500)})
		}
		for _, url := range []string{private, public} {
			for key := range 8 { // Both nodes own some.
				add := fmt.Sprint(url, "/v1/call/cart.Add?key=alice/", key)
				a := l.WantStatus(200, "POST", add, "Authorization", "Bearer "+tokenWith(200))
				if claims := testgateway.Decoded[testgateway.Basket](t, a).Caller.Claims; strings.Count(claims, "01234567-") != 200 {
					t.Errorf("the handler got %d bytes of claims", len(claims))
				}
			}
			l.WantStatus(401, "POST", url+"/v1/call/cart.Add?key=alice", "Authorization", "Bearer "+tokenWith(280))
		}
	})
	testcluster.Run(t, func(t *testing.T) {
		longest := testgateway.DevToken(map[string]any{"sub": "alice", "other": strings.Repeat("x", 12_110)})
		if spare := 16<<10 - len(longest); spare < 0 || spare > 24 {
			t.Fatalf("the token has %d bytes", len(longest))
		}
		testgateway.NewSockets(t, nil, gateway.Limits{}).Greet(longest)
	})
}
