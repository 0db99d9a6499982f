package gateway_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

func TestOneCredentialCannotLockOutOthers(t *testing.T) {
	for _, limits := range []gateway.Limits{{MaxStreams: 100}, {MaxConns: 100}} {
		testcluster.Run(t, func(t *testing.T) {
			l := testgateway.New(t, 1, gateway.Config{Access: gateway.Access{Tokens: testgateway.Tokens()}, Limits: limits})
			if weak, admin := l.OpenAll(t, "/v1/events", testgateway.BearerOf(rpc.RoleRead)...), l.OpenAll(t, "/v1/events", testgateway.BearerOf(rpc.RoleAdmin)...); weak != 75 || admin != 18 {
				t.Errorf("%+v: two tokens have opened %d and %d streams", limits, weak, admin)
			}
		})
	}
}

func TestMetricsRoleReadsOnlyMetrics(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var log testkit.Log
		const secret = "metrics-0123456789"
		l := testgateway.New(t, 1, gateway.Config{Access: gateway.Access{Tokens: []gateway.Token{{Name: "prom", Secret: secret, MetricsOnly: true}}}, Logger: zerolog.New(&log)})
		for path, want := range map[string]int{"/metrics": 200, "/v1/queue/calls": 403, "/v1/hotkeys": 403, "/v1/events": 403} {
			if got := l.Send("GET", l.URLs[0]+path, "", "Authorization", "Bearer "+secret); got.StatusCode != want {
				t.Errorf("%s: %d", path, got.StatusCode)
			}
		}
		l.Send("GET", l.URLs[0]+"/metrics", "", "Authorization", "Bearer guess")
		if text := log.String(); !strings.Contains(text, "unknown token") || strings.Contains(text, "guess") {
			t.Errorf("the log after a wrong token: %s", text)
		}
	})
}

func TestStreamClosesWhenCertificateExpires(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		g := gateway.New(testgateway.New(t, 1, gateway.Config{}).Members[0], gateway.Config{Access: gateway.Access{Certificates: true}})
		leaf := &x509.Certificate{NotAfter: time.Now().Add(time.Minute), DNSNames: []string{"ops"}}
		r := httptest.NewRequest("GET", "/v1/events", nil)
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}, VerifiedChains: [][]*x509.Certificate{{leaf}}}
		defer time.AfterFunc(2*time.Minute, g.CloseStreams).Stop()
		if g.ServeHTTP(httptest.NewRecorder(), r); !time.Now().Equal(leaf.NotAfter) {
			t.Errorf("it has closed %v after the expiry", time.Since(leaf.NotAfter))
		}
	})
}

func TestOpenListenerRejectsPublicHosts(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		access := gateway.Access{Insecure: true, Origins: []string{"http://mesh.example.com"}}
		l.URLs[0] = l.ServeRemote(gateway.New(l.Members[0], gateway.Config{Access: access}))
		for host, want := range map[string]int{"example.org:7180": 421, "a:7180": 200, "shop.default.svc": 200, "10.0.0.1": 200, "mesh.example.com": 200} {
			r, _ := http.NewRequestWithContext(t.Context(), "GET", l.URLs[0]+"/v1/members", nil)
			r.Host = host
			resp, err := l.Client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			if _ = resp.Body.Close(); resp.StatusCode != want {
				t.Errorf("%s: %d", host, resp.StatusCode)
			}
		}
	})
}
