package gateway_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/rpc"
)

// wantRefusalOfOutsider checks that a response names the cause and both remedies.
func wantRefusalOfOutsider(t *testing.T, what string, status int, text, cause string) {
	t.Helper()
	for _, want := range []string{cause, "--http-token", "Access.Insecure"} {
		if status != http.StatusForbidden || !strings.Contains(text, want) {
			t.Errorf("%s: got %d %.300s; want 403 with %q", what, status, text, want)
			return
		}
	}
}

func TestOpenGatewayAdmitsOnlyLocalPeers(t *testing.T) {
	t.Parallel()
	loopback := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 7180}
	lan := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 7), Port: 7180}
	unix := &net.UnixAddr{Net: "unix", Name: "mesh.sock"}
	g := testgateway.Idle(t)
	for _, c := range []struct {
		peer     string
		server   net.Addr
		admitted bool
	}{
		{"127.0.0.1:1", loopback, true},
		{"127.0.0.1:1", nil, true},
		{"[::1]:1", loopback, true},
		{"[::ffff:127.0.0.1]:1", loopback, true},
		{"@", unix, true},
		{"", unix, true},
		{"10.0.0.8:1", lan, false},
		{"192.0.2.1:1", nil, false},
		{"[fe80::1%eth0]:1", nil, false},
		{"192.0.2.1:1", loopback, false}, // by the PROXY protocol
		{"192.0.2.1:1", unix, false},
		{"127.0.0.6:1", lan, false}, // the sidecar of a service mesh
		{"", nil, false},
		{"@", nil, false},
		{"pipe", loopback, false},
		{"localhost:1", loopback, false},
	} {
		r := httptest.NewRequest("GET", "http://localhost/", nil)
		r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, c.server))
		r.RemoteAddr = c.peer
		for _, handler := range []http.Handler{g, g.Protect(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))} {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, r)
			if !c.admitted {
				wantRefusalOfOutsider(t, c.peer, w.Code, w.Body.String(), "not on loopback")
			} else if w.Code != http.StatusOK {
				t.Errorf("%+v: %d %s", c, w.Code, w.Body)
			}
		}
	}
}

func TestOpenGatewayServesAUnixSocket(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "s")
	server := &http.Server{Handler: testgateway.Idle(t)}
	listener := testgateway.Must(net.Listen("unix", path))
	go func() { _ = server.Serve(listener) }()
	defer server.Close()
	dial := func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", path) }
	client := &http.Client{Transport: &http.Transport{DialContext: dial}}
	resp, err := client.Get("http://localhost/")
	if err != nil {
		t.Fatal(err)
	}
	if _ = resp.Body.Close(); resp.StatusCode != http.StatusOK {
		t.Error(resp.Status)
	}
}

func TestOpenGatewayRefusesOutsidersOnEveryRoute(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		l.AllowUsers("cart.Add")
		g := gateway.New(l.Members[0], gateway.Config{Access: gateway.Access{JWT: gateway.JWT{Dev: true}}})
		for _, outsider := range []struct {
			url, cause string
			headers    []string
		}{
			{l.ServeRemote(g), "not on loopback", nil},
			{l.ServeRemote(g), "not on loopback", testgateway.SignedIn("alice")},
			{l.Serve(g), "X-Forwarded-For", []string{"X-Forwarded-For", "127.0.0.1"}},
			{l.Serve(g), "X-Forwarded-For", testgateway.SignedIn("alice", "X-Forwarded-For", "192.0.2.1")},
		} {
			for _, rt := range g.Inspect().Routes {
				url := outsider.url + strings.NewReplacer("{", "", "}", "").Replace(rt.Path)
				switch {
				case slices.Contains([]string{"/livez", "/readyz"}, rt.Path):
					l.WantStatus(200, "GET", url, outsider.headers...)
				case rt.Path == testgateway.ConnectPath:
					options := &websocket.DialOptions{HTTPClient: l.Client, HTTPHeader: http.Header{}}
					for pair := range slices.Chunk(outsider.headers, 2) {
						options.HTTPHeader.Set(pair[0], pair[1])
					}
					conn, _, err := websocket.Dial(t.Context(), url, options)
					if err != nil {
						t.Fatal(err)
					}
					(&testgateway.SocketClient{Conn: conn, T: t}).Send(testgateway.HelloLine("")).WantClose(403)
				default:
					got := l.Send(rt.Methods[0], url, "", outsider.headers...)
					wantRefusalOfOutsider(t, url, got.StatusCode, got.Text, outsider.cause)
				}
			}
		}
	})
}

func TestOpenGatewayRefusesEveryForwardingHeader(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		for name := range strings.FieldsSeq("Forwarded Via X-Real-Ip True-Client-Ip Cf-Connecting-Ip X-Forwarded-Host X-Forwarded-Proto") {
			got := l.Send("GET", l.URLs[0]+"/v1/members", "", strings.ToLower(name), "")
			wantRefusalOfOutsider(t, name, got.StatusCode, got.Text, name)
		}
	})
}

func TestOpenGatewayLetsALocalServerCallForAVisitor(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		rule := policy.Rule{Anonymous: true, Methods: []string{"page.Get"}, Keys: []string{"*"}}
		extension.Of(l.Members[0]).Policy.Set(&policy.Policy{Rules: []policy.Rule{rule}})
		visitor := []string{"Authorization", "Bearer " + rpc.Anonymous, "X-Forwarded-For", "192.0.2.1"}
		options := &websocket.DialOptions{HTTPClient: l.Client, HTTPHeader: http.Header{"X-Forwarded-For": {"192.0.2.1"}}}
		conn, _, err := websocket.Dial(t.Context(), l.URLs[0]+testgateway.ConnectPath, options)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.CloseNow() }()
		(&testgateway.SocketClient{Conn: conn, T: t}).Send(testgateway.HelloLine(rpc.Anonymous)).Want(`^{"hello"`)
		l.WantStatus(401, "GET", l.URLs[0]+"/v1/members", visitor...)
	})
}

func TestOutsidersAreAdmittedByInsecureOrByAToken(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		serve := func(access gateway.Access) string {
			return l.ServeRemote(gateway.New(l.Members[0], gateway.Config{Access: access})) + "/v1/members"
		}
		proxied := []string{"X-Forwarded-For", "192.0.2.1"}
		l.WantStatus(200, "GET", serve(gateway.Access{Insecure: true}), proxied...)
		l.WantStatus(200, "GET", serve(gateway.Access{Tokens: testgateway.Tokens()}), append(proxied, testgateway.BearerOf(rpc.RoleRead)...)...)
		l.WantStatus(401, "GET", serve(gateway.Access{Insecure: true, Tokens: testgateway.Tokens()}))
	})
}

func TestSetTokensEndsOpenAccess(t *testing.T) {
	for name, tokens := range map[string][]gateway.Token{"some": testgateway.Tokens(), "none": nil} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := testgateway.New(t, 1, gateway.Config{})
				l.AllowUsers("cart.Add")
				g := gateway.New(l.Members[0], gateway.Config{Access: gateway.Access{Insecure: true, JWT: gateway.JWT{Dev: true}}})
				l.URLs[0] = l.Serve(g)
				admin := l.Greet("")
				beforeHello := l.OpenSocket()
				user := l.Greet(testgateway.JWTOf("k"))
				events, err := l.Client.Get(l.URLs[0] + "/v1/events")
				if err != nil || events.StatusCode != 200 {
					t.Fatal(events, err)
				}
				defer events.Body.Close()

				g.SetTokens(tokens)
				l.WantStatus(401, "GET", l.URLs[0]+"/v1/members")
				beforeHello.Send(testgateway.HelloLine("")).WantClose(401)
				admin.WantClose(401)
				closed := make(chan error, 1)
				go func() {
					_, err := io.Copy(io.Discard, events.Body)
					closed <- err
				}()
				_ = testkit.Await(t, testgateway.Timeout, "the end of the event stream", closed)
				user.Send(testgateway.CallText(1, "cart.Add", "{}")).Want(`"reply"`)
				if tokens != nil {
					l.WantStatus(200, "GET", l.ServeRemote(g)+"/v1/members", testgateway.BearerOf(rpc.RoleRead)...)
				}

				g.SetTokens(nil)
				l.WantStatus(401, "GET", l.URLs[0]+"/v1/members")
			})
		})
	}
}
