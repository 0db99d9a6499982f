package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// TestAccess checks authentication and origin checks on loopback and LAN addresses.
func TestAccess(t *testing.T) {
	t.Parallel()
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	open, token := Access{Insecure: true, Origins: []string{"https://app.example.com"}}, Access{Tokens: []Token{{Role: rpc.RoleAdmin, Secret: "secret"}}}
	loopback, lan := "127.0.0.1:7180", "10.0.0.7:7180"
	gateways := map[string]*Gateway{} // by Access; each one compresses the console anew
	for name, c := range map[string]struct {
		access      Access
		at          string
		path        string
		host        string
		headers     map[string]string
		method      string
		status      int
		certificate bool
	}{
		"curl":                              {access: open, at: loopback, status: 200},
		"curl with localhost":               {access: open, at: loopback, host: "localhost:7180", status: 200},
		"a page of another site":            {access: open, at: loopback, headers: map[string]string{"Origin": "https://evil.example"}, status: 403},
		"a page of another site, no CORS":   {access: open, at: loopback, headers: map[string]string{"Sec-Fetch-Site": "cross-site"}, status: 403},
		"a page of a neighbour site":        {access: open, at: loopback, headers: map[string]string{"Sec-Fetch-Site": "same-site"}, status: 403},
		"the address bar":                   {access: open, at: loopback, headers: map[string]string{"Sec-Fetch-Site": "none"}, status: 200},
		"a page without origin":             {access: open, at: loopback, headers: map[string]string{"Origin": "null"}, status: 403},
		"its own page":                      {access: open, at: loopback, headers: map[string]string{"Origin": "http://127.0.0.1:7180", "Sec-Fetch-Site": "same-origin"}, status: 200},
		"DNS rebinding":                     {access: open, at: loopback, host: "example.com:7180", headers: map[string]string{"Origin": "http://example.com:7180"}, status: 421},
		"an allowed page":                   {access: open, at: loopback, headers: map[string]string{"Origin": "https://app.example.com", "Sec-Fetch-Site": "cross-site"}, status: 200},
		"preflight from an allowed origin":  {access: open, at: loopback, method: "OPTIONS", headers: map[string]string{"Origin": "https://app.example.com", "Access-Control-Request-Method": "POST"}, status: 204},
		"preflight from another origin":     {access: open, at: loopback, method: "OPTIONS", headers: map[string]string{"Origin": "https://evil.example", "Access-Control-Request-Method": "POST"}, status: 403},
		"a preflight needs no token":        {access: Access{Tokens: token.Tokens, Origins: open.Origins}, at: lan, method: "OPTIONS", headers: map[string]string{"Origin": "https://app.example.com", "Access-Control-Request-Method": "POST"}, status: 204},
		"a name in the network":             {access: open, at: lan, host: "mesh.internal:7180", status: 200},
		"a service in a namespace":          {access: open, at: lan, host: "mesh.default.:7180", status: 200},
		"rebinding with a final dot":        {access: open, at: lan, host: "x.github.io.", status: 421},
		"rebinding through multicast DNS":   {access: open, at: loopback, host: "evil.local:7180", status: 421},
		"rebinding of a single label":       {access: open, at: "[::1]:7180", host: "evil:7180", status: 421},
		"rebinding in a home network":       {access: open, at: loopback, host: "evil.home.arpa", status: 421},
		"rebinding in an unknown domain":    {access: open, at: "127.0.1.1:7180", host: "evil.notlocalhost.", status: 421},
		"a name that starts like localhost": {access: open, at: loopback, host: "localhost.lan:7180", status: 421},
		"an allowed host at another port":   {access: open, at: loopback, host: "app.example.com:7180", status: 421},
		"a page on a name in the network":   {access: open, at: lan, host: "evil.local", headers: map[string]string{"Origin": "http://evil.local"}, status: 421},
		"a page on an address in it":        {access: open, at: lan, headers: map[string]string{"Origin": "http://" + lan}, status: 200},
		"a service in Kubernetes":           {access: open, at: lan, host: "mesh.default.svc.cluster.local", status: 200},
		"a subdomain of localhost":          {access: open, at: loopback, host: "App.LocalHost.:7180", status: 200},
		"an IPv6 address":                   {access: open, at: loopback, host: "[::1]", status: 200},
		"the host of an allowed origin":     {access: open, at: loopback, host: "app.example.com", status: 200},
		"any name with the token":           {access: token, at: loopback, host: "mesh.local", headers: map[string]string{"Authorization": "Bearer secret"}, status: 200},
		"no token":                          {access: token, at: lan, status: 401},
		"another token":                     {access: token, at: lan, headers: map[string]string{"Authorization": "Bearer Secret"}, status: 401},
		"another scheme":                    {access: token, at: lan, headers: map[string]string{"Authorization": "Basic secret"}, status: 401},
		"the token":                         {access: token, at: lan, headers: map[string]string{"Authorization": "bearer secret"}, status: 200},
		"a probe":                           {access: token, at: lan, path: "/livez", status: 200},
		"a certificate in place of it":      {access: Access{Tokens: token.Tokens, Certificates: true}, at: lan, certificate: true, status: 200},
		"a certificate that does not count": {access: token, at: lan, certificate: true, status: 401},
		"no certificate":                    {access: Access{Certificates: true}, at: lan, status: 401},
	} {
		method, path, host := c.method, c.path, c.host
		if method == "" {
			method = "GET"
		}
		if path == "" {
			path = "/"
		}
		if host == "" {
			host = c.at
		}
		at, err := net.ResolveTCPAddr("tcp", c.at)
		if err != nil {
			t.Fatal(err)
		}
		r := httptest.NewRequest(method, path, nil)
		r.Host = host
		r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, net.Addr(at)))
		for k, v := range c.headers {
			r.Header.Set(k, v)
		}
		if c.certificate {
			leaf := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), DNSNames: []string{"shop"}, URIs: []*url.URL{{Scheme: "meshnode-role", Opaque: "admin"}}}
			r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}, VerifiedChains: [][]*x509.Certificate{{leaf}}}
		}
		key := fmt.Sprint(c.access)
		if gateways[key] == nil {
			gateways[key] = New(n, Config{Access: c.access})
		}
		g := gateways[key]
		for what, h := range map[string]http.Handler{"gateway": g, "protected": g.Protect(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))} {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			if w.Code != c.status && (what == "gateway" || c.path == "" && c.method == "") {
				t.Errorf("%s: %s: status %d %s; want %d", name, what, w.Code, w.Body, c.status)
			}
			if allowed := c.headers["Origin"] == "https://app.example.com"; what == "gateway" && (w.Header().Get("Access-Control-Allow-Origin") != "") != allowed {
				t.Errorf("%s: the page may read it: %v", name, !allowed)
			}
		}
	}
}

// A certificate that expired after the handshake is rejected, and its connection is closed.
func TestExpiredCertificate(t *testing.T) {
	t.Parallel()
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	good, old := &x509.Certificate{NotAfter: time.Now().Add(time.Hour)}, &x509.Certificate{NotAfter: time.Now().Add(-time.Second)}
	for _, chain := range [][]*x509.Certificate{{old, good}, {good, old}} {
		r, w := httptest.NewRequest(http.MethodGet, "/v1/members", nil), httptest.NewRecorder()
		r.TLS = &tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}
		New(n, Config{Access: Access{Certificates: true}}).ServeHTTP(w, r)
		if w.Code != http.StatusUnauthorized || w.Header().Get("Connection") != "close" {
			t.Errorf("status %d, %v", w.Code, w.Header())
		}
	}
}

func TestIssuersCannotShareTheNamesOfUsers(t *testing.T) {
	first := JWT{Issuer: "https://a.example.com", Audience: "app", Prefix: "a:"}
	for name, c := range map[string]struct {
		second JWT
		valid  bool
	}{
		"distinct":        {JWT{Issuer: "https://b.example.com", Audience: "app", Prefix: "b:"}, true},
		"no prefix":       {JWT{Issuer: "https://b.example.com", Audience: "app"}, false},
		"longer prefix":   {JWT{Issuer: "https://b.example.com", Audience: "app", Prefix: "a:b:"}, false},
		"shorter prefix":  {JWT{Issuer: "https://b.example.com", Audience: "app", Prefix: "a"}, false},
		"invalid prefix":  {JWT{Issuer: "https://b.example.com", Audience: "app", Prefix: "b/"}, false},
		"the same issuer": {JWT{Issuer: first.Issuer, Audience: "app", Prefix: "b:"}, false},
	} {
		if err := (Access{JWT: first, MoreIssuers: []JWT{c.second}}).Validate(); (err == nil) != c.valid {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
