package gateway

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// testTokens returns one token for each role, named after it.
func testTokens() (tokens []Token) {
	for role := rpc.RoleRead; role <= rpc.RoleAdmin; role++ {
		tokens = append(tokens, Token{Name: role.String(), Role: role, Secret: secretOf(role)})
	}
	return tokens
}

func secretOf(role rpc.Role) string { return role.String() + "-0123456789abcdef" }

func bearerOf(role rpc.Role) []string { return []string{"Authorization", "Bearer " + secretOf(role)} }

func TestTokenRoles(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 2, Config{Access: Access{Tokens: testTokens()}})
		for _, c := range []struct {
			request string
			need    rpc.Role
			status  int
		}{
			{"GET /metrics", rpc.RoleRead, 200},
			{"GET /v1/members", rpc.RoleRead, 200},
			{"GET /v1/explain?key=k", rpc.RoleRead, 200},
			{"POST /v1/call/cart.Add?peer=a", rpc.RoleCall, 200},
			{"POST /v1/call/cart.Add?peer=b", rpc.RoleCall, 200},
			{"POST /v1/call/mesh.Leave?peer=b", rpc.RoleAdmin, 200},
		} {
			method, path, _ := strings.Cut(c.request, " ")
			for role := rpc.RoleRead; role <= rpc.RoleAdmin; role++ {
				a := l.send(method, l.urls[0]+path, "", bearerOf(role)...)
				denied := a.StatusCode == 403 && a.Header.Get("Mesh-Outcome") == problem.OutcomeNotExecuted && strings.Contains(a.body, "requires the role "+c.need.String())
				if role < c.need && !denied || role >= c.need && a.StatusCode != c.status {
					t.Errorf("%s as %s: %d %s", c.request, role, a.StatusCode, a.body)
				}
			}
		}
	})
}

func TestCertificateRolesAndProtect(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var log testkit.Log
		l := newHarness(t, 1, Config{})
		g := New(l.nodes[0], Config{Access: Access{Tokens: testTokens(), Certificates: true}, Logger: zerolog.New(&log)})
		for _, c := range []struct {
			role, token   string
			call, protect int
		}{
			{"read", "", 403, 403},
			{"", "", 200, 403},
			{"admin", secretOf(rpc.RoleRead), 200, 200},
			{"read", secretOf(rpc.RoleCall), 200, 403},
		} {
			leaf := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"ops"}}
			if c.role != "" {
				leaf.URIs = []*url.URL{{Scheme: "meshnode-role", Opaque: c.role}}
			}
			r := httptest.NewRequest("POST", "/v1/call/cart.Add?peer=a", nil)
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}, VerifiedChains: [][]*x509.Certificate{{leaf}}}
			r.Header.Set("Authorization", "Bearer "+c.token)
			call, protect := httptest.NewRecorder(), httptest.NewRecorder()
			g.ServeHTTP(call, r)
			g.Protect(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})).ServeHTTP(protect, r)
			if call.Code != c.call || protect.Code != c.protect {
				t.Errorf("%+v: call %d, protected %d", c, call.Code, protect.Code)
			}
		}
		if strings.Count(log.String(), `"caller":"ops","role":"admin"`) != 1 {
			t.Errorf("want one admin request in the log:\n%s", log.String())
		}
	})
}

// getAs makes a GET, and does not read the body.
func (l *harness) getAs(role rpc.Role, url string) (*http.Response, error) {
	r, _ := http.NewRequestWithContext(l.t.Context(), "GET", url, nil)
	r.Header.Set("Authorization", "Bearer "+secretOf(role))
	return l.client.Do(r)
}

func TestRevokedTokenClosesStreams(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		cfg := Config{Access: Access{Tokens: testTokens()}}
		l := newHarness(t, 1, cfg)
		g := New(l.nodes[0], cfg)
		at := l.listen(g)
		open := func(role rpc.Role) *websocket.Conn {
			conn, _, err := websocket.Dial(t.Context(), at+"/v1/stream/cart.Sums?any", &websocket.DialOptions{HTTPHeader: http.Header{"Authorization": bearerOf(role)[1:]}, HTTPClient: l.client})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = conn.CloseNow() })
			return conn
		}
		revoked, kept := open(rpc.RoleCall), open(rpc.RoleAdmin)
		eventsURL := at + "/v1/events"
		events, err := l.getAs(rpc.RoleRead, eventsURL)
		if err != nil || events.StatusCode != 200 {
			t.Fatal(events, err)
		}
		defer events.Body.Close()

		g.SetTokens(testTokens()[2:])
		closed := make(chan error, 1)
		go func() {
			_, _ = io.Copy(io.Discard, events.Body)
			_, _, err := revoked.Read(t.Context())
			closed <- err
		}()
		if testkit.Await(t, testTimeout, "the streams to close", closed) == nil {
			t.Error("the WebSocket of a revoked token is open")
		}
		_ = kept.Write(t.Context(), websocket.MessageText, []byte(`{"n":1}`))
		if _, _, err := kept.Read(t.Context()); err != nil {
			t.Errorf("the WebSocket of an unchanged token: %v", err)
		}
		g.SetTokens(nil)
		for _, url := range []string{eventsURL, at + "/metrics"} {
			if a := l.send("GET", url, "", bearerOf(rpc.RoleRead)...); a.StatusCode != 401 {
				t.Errorf("%s without any tokens: %d", url, a.StatusCode)
			}
		}
	})
}
