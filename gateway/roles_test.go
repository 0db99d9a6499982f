package gateway_test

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

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

func TestTokenRoles(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{Access: gateway.Access{Tokens: testgateway.Tokens()}})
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
				a := l.Send(method, l.URLs[0]+path, "", testgateway.BearerOf(role)...)
				denied := a.StatusCode == 403 && a.Header.Get("Mesh-Outcome") == problem.OutcomeNotExecuted && strings.Contains(a.Text, "requires the role "+c.need.String())
				if role < c.need && !denied || role >= c.need && a.StatusCode != c.status {
					t.Errorf("%s as %s: %d %s", c.request, role, a.StatusCode, a.Text)
				}
			}
		}
	})
}

func TestCertificateRolesAndProtect(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var log testkit.Log
		l := testgateway.New(t, 1, gateway.Config{})
		g := gateway.New(l.Members[0], gateway.Config{Access: gateway.Access{Tokens: testgateway.Tokens(), Certificates: true}, Logger: zerolog.New(&log)})
		for _, c := range []struct {
			role, token   string
			call, protect int
		}{
			{"read", "", 403, 403},
			{"", "", 200, 403},
			{"admin", testgateway.SecretOf(rpc.RoleRead), 200, 200},
			{"read", testgateway.SecretOf(rpc.RoleCall), 200, 403},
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

func TestRevokedTokenClosesStreams(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		cfg := gateway.Config{Access: gateway.Access{Tokens: testgateway.Tokens()}}
		l := testgateway.New(t, 1, cfg)
		g := gateway.New(l.Members[0], cfg)
		at := l.Serve(g)
		open := func(role rpc.Role) *websocket.Conn {
			conn, _, err := websocket.Dial(t.Context(), at+"/v1/stream/cart.Sums?any", &websocket.DialOptions{HTTPHeader: http.Header{"Authorization": testgateway.BearerOf(role)[1:]}, HTTPClient: l.Client})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = conn.CloseNow() })
			return conn
		}
		revoked, kept := open(rpc.RoleCall), open(rpc.RoleAdmin)
		eventsURL := at + "/v1/events"
		events, err := l.GetAs(rpc.RoleRead, eventsURL)
		if err != nil || events.StatusCode != 200 {
			t.Fatal(events, err)
		}
		defer events.Body.Close()

		g.SetTokens(testgateway.Tokens()[2:])
		closed := make(chan error, 1)
		go func() {
			_, _ = io.Copy(io.Discard, events.Body)
			_, _, err := revoked.Read(t.Context())
			closed <- err
		}()
		if testkit.Await(t, testgateway.Timeout, "the streams to close", closed) == nil {
			t.Error("the WebSocket of a revoked token is open")
		}
		_ = kept.Write(t.Context(), websocket.MessageText, []byte(`{"n":1}`))
		if _, _, err := kept.Read(t.Context()); err != nil {
			t.Errorf("the WebSocket of an unchanged token: %v", err)
		}
		g.SetTokens(nil)
		for _, url := range []string{eventsURL, at + "/metrics"} {
			if a := l.Send("GET", url, "", testgateway.BearerOf(rpc.RoleRead)...); a.StatusCode != 401 {
				t.Errorf("%s without any tokens: %d", url, a.StatusCode)
			}
		}
	})
}
