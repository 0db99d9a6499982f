package gateway

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// openAll opens a stream until the gateway refuses, and returns how many are open.
func (l *harness) openAll(t *testing.T, path string, headers ...string) (n int) {
	for ; ; n++ {
		r, _ := http.NewRequestWithContext(t.Context(), "GET", l.urls[0]+path, nil)
		if len(headers) > 0 {
			r.Header.Set(headers[0], headers[1])
		}
		resp, err := l.client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if t.Cleanup(func() { _ = resp.Body.Close() }); resp.StatusCode != http.StatusOK {
			return n
		}
	}
}

func TestOneCredentialCannotLockOutOthers(t *testing.T) {
	for _, limits := range []Limits{{MaxStreams: 100}, {MaxConns: 100}} {
		testcluster.Run(t, func(t *testing.T) {
			l := newHarness(t, 1, Config{Access: Access{Tokens: testTokens()}, Limits: limits})
			if weak, admin := l.openAll(t, "/v1/events", bearerOf(rpc.RoleRead)...), l.openAll(t, "/v1/events", bearerOf(rpc.RoleAdmin)...); weak != 75 || admin != 18 {
				t.Errorf("%+v: two tokens have opened %d and %d streams", limits, weak, admin)
			}
		})
	}
}

func TestMetricsRoleReadsOnlyMetrics(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var log testkit.Log
		const secret = "metrics-0123456789"
		l := newHarness(t, 1, Config{Access: Access{Tokens: []Token{{Name: "prom", Secret: secret, MetricsOnly: true}}}, Logger: zerolog.New(&log)})
		for path, want := range map[string]int{"/metrics": 200, "/v1/queue/calls": 403, "/v1/hotkeys": 403, "/v1/events": 403} {
			if got := l.send("GET", l.urls[0]+path, "", "Authorization", "Bearer "+secret); got.StatusCode != want {
				t.Errorf("%s: %d", path, got.StatusCode)
			}
		}
		l.send("GET", l.urls[0]+"/metrics", "", "Authorization", "Bearer guess")
		if text := log.String(); !strings.Contains(text, "unknown token") || strings.Contains(text, "guess") {
			t.Errorf("the log after a wrong token: %s", text)
		}
	})
}

func TestStreamClosesWhenCertificateExpires(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		g := New(newHarness(t, 1, Config{}).nodes[0], Config{Access: Access{Certificates: true}})
		leaf := &x509.Certificate{NotAfter: time.Now().Add(time.Minute), DNSNames: []string{"ops"}}
		r := httptest.NewRequest("GET", "/v1/events", nil)
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}, VerifiedChains: [][]*x509.Certificate{{leaf}}}
		defer time.AfterFunc(2*time.Minute, g.private.server.CloseStreams).Stop()
		if g.ServeHTTP(httptest.NewRecorder(), r); !time.Now().Equal(leaf.NotAfter) {
			t.Errorf("it has closed %v after the expiry", time.Since(leaf.NotAfter))
		}
	})
}

func TestOpenListenerRejectsPublicHosts(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 1, Config{Access: Access{Origins: []string{"http://mesh.example.com"}}})
		for host, want := range map[string]int{"example.org:7180": 421, "a:7180": 200, "shop.default.svc": 200, "10.0.0.1": 200, "mesh.example.com": 200} {
			r, _ := http.NewRequestWithContext(t.Context(), "GET", l.urls[0]+"/v1/members", nil)
			r.Host = host
			resp, err := l.client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			if _ = resp.Body.Close(); resp.StatusCode != want {
				t.Errorf("%s: %d", host, resp.StatusCode)
			}
		}
	})
}
