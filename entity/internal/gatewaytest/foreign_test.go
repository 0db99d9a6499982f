package gatewaytest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/rpc"
)

// form is a request that a page of another site can make a browser send.
type form struct {
	name, method string
	headers      []string
}

func foreignForms() []form {
	handshake := []string{"Upgrade", "websocket", "Connection", "Upgrade", "Sec-WebSocket-Key", "MDEyMzQ1Njc4OWFiY2RlZg==", "Sec-WebSocket-Version", "13"}
	forms := []form{
		{"a link, an image or a redirect", "GET", nil},
		{"a fetch without CORS", "GET", []string{"Accept", "text/event-stream"}},
		{"a HEAD", "HEAD", nil},
		{"a link in an email", "GET", []string{"Sec-Fetch-Site", "none"}},
		{"a link to localhost", "GET", []string{"Sec-Fetch-Site", "cross-site"}},
		{"a link from another port", "GET", []string{"Sec-Fetch-Site", "same-site"}},
		{"a link with a password", "GET", []string{"Authorization", "Basic YTpi"}},
		{"a link through a proxy that always upgrades", "GET", handshake[:4]},
		{"DNS rebinding", "POST", []string{"Host", "evil.com", "Origin", "http://evil.com", "Sec-Fetch-Site", "same-origin"}},
		{"a fetch after rebinding in .local", "POST", []string{"Host", "evil.local", "Origin", "http://evil.local"}},
		{"a deletion after rebinding in .local", "DELETE", []string{"Host", "evil.local", "Origin", "http://evil.local"}},
		{"a WebSocket after rebinding in .local", "GET", append([]string{"Host", "evil.local", "Origin", "http://evil.local"}, handshake...)},
	}
	for _, origin := range []string{"https://evil.com", "null", "http://localhost:3000"} {
		forms = append(forms,
			form{"an EventSource of " + origin, "GET", []string{"Origin", origin}},
			form{"a form or a beacon of " + origin, "POST", []string{"Origin", origin, "Content-Type", "text/plain"}},
			form{"a fetch of " + origin, "POST", []string{"Origin", origin}},
			form{"a deletion by " + origin, "DELETE", []string{"Origin", origin}},
			form{"a preflight of " + origin, "OPTIONS", []string{"Origin", origin, "Access-Control-Request-Method", "POST"}},
			form{"a WebSocket of " + origin, "GET", append([]string{"Origin", origin}, handshake...)},
		)
	}
	return forms
}

// submit returns the status of a form's request, after it has given a stream the time to act.
func (f *files) submit(form form, target string) int {
	ctx, cancel := context.WithTimeout(f.T.Context(), time.Second)
	defer cancel()
	r := testgateway.Must(http.NewRequestWithContext(ctx, form.method, target, nil))
	r.Header.Set("User-Agent", "Mozilla/5.0")
	for header := range slices.Chunk(form.headers, 2) {
		r.Header.Set(header[0], header[1])
	}
	r.Host = r.Header.Get("Host")
	resp, err := f.Client.Do(r)
	if err != nil { // A HEAD of a stream may never end.
		return http.StatusOK
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusSwitchingProtocols {
		_, _ = io.Copy(io.Discard, resp.Body)
	}
	return resp.StatusCode
}

// observable describes the stored entities, and counts the handlers that have run and the admin calls.
func (f *files) observable() string {
	var records []string
	_ = f.store.Export(f.T.Context(), store.ExportQuery{}, func(item store.Item) error {
		if item.Record != nil && item.Entity != sysrecord.Clock.ID {
			records = append(records, fmt.Sprint(item.Entity, item.Record.Version))
		}
		return nil
	})
	audited := regexp.MustCompile(`"method":"mesh.Store(Restore|DropKind|Salvage)"`).FindAllString(f.Log("a").String(), -1)
	ready, _ := f.Members[0].Healthy()
	return fmt.Sprint(records, f.runs.Load(), audited, ready, f.Members[0].ClusterTable().Members())
}

func TestForeignPageChangesNothing(t *testing.T) {
	runFiles(t, filesConfig{}, func(t *testing.T, f *files) {
		n := f.Members[0]
		g := gateway.New(n, gateway.Config{Access: gateway.Access{JWT: gateway.JWT{Dev: true}}}) // as in meshnode dev
		at := f.Serve(g)
		testgateway.Must(f.set.Call(t.Context(), n, "k", &file{Title: "plan"}))
		methods := testgateway.Must(adminrpc.Methods.Call(t.Context(), n, nil, rpc.Peer("a"))).Methods
		if !slices.Contains(methods, "mesh.StoreRestore") || !slices.Contains(methods, "cart.Sums") {
			t.Fatalf("the registry lacks the streams: %q", methods)
		}
		effects := []string{"/v1/entities/file/k/events?presence=1"}
		for _, method := range methods {
			effects = append(effects, "/v1/stream/"+method+"?peer=a&message="+url.QueryEscape(`{"options":{"replace":true,"foreign":true}}`))
		}
		wildcards := strings.NewReplacer("{method}", "file.Edit?key=k", "{kind}", "file", "{key}", "k")
		before := f.observable()

		for _, form := range foreignForms() {
			for _, path := range effects {
				// Any other error could come from the method.
				if status := f.submit(form, at+path); !slices.Contains([]int{204, 400, 401, 403, 405, 421}, status) {
					t.Errorf("%s has reached %s: %d", form.name, path, status)
				}
			}
			for _, rt := range g.Inspect().Routes {
				path := regexp.MustCompile(`{\w+}`).ReplaceAllString(wildcards.Replace(rt.Path), "a")
				isWrite := form.method == "POST" || form.method == "DELETE"
				if status := f.submit(form, at+path); isWrite && !slices.Contains([]int{400, 401, 403, 405, 421}, status) {
					t.Errorf("%s has reached %s: %d", form.name, path, status)
				}
			}
			if after := f.observable(); after != before {
				t.Fatalf("%s has changed\n%s to\n%s", form.name, before, after)
			}
		}
	})
}

func TestGetOpensAStreamWithProofOfItsSender(t *testing.T) {
	const app = "https://app.example.com"
	runFiles(t, filesConfig{}, func(t *testing.T, f *files) {
		at := f.Serve(gateway.New(f.Members[0], gateway.Config{Access: gateway.Access{Origins: []string{app}}}))
		for _, proof := range [][]string{{"Origin", app}, {"Sec-Fetch-Site", "same-origin"}, {"Authorization", "Bearer any"}} {
			for path, want := range map[string]int{
				"/v1/stream/cart.Sums?any":              200,
				"/v1/stream/mesh.Watch?peer=a":          200,
				"/v1/entities/file/k/events?presence=1": 200,
				"/v1/stream/mesh.StoreRestore?peer=a":   405,
				"/v1/stream/mesh.entity.Forward?peer=a": 405,
			} {
				if got := f.submit(form{method: "GET", headers: proof}, at+path); got != want {
					t.Errorf("%s with %q: %d; want %d", path, proof, got, want)
				}
			}
		}
	})
}

func TestPresenceNeedsProofOfItsSenderFromAnUnknownClient(t *testing.T) {
	runFiles(t, filesConfig{}, func(t *testing.T, f *files) {
		at := f.Serve(gateway.New(f.Members[0], gateway.Config{}))
		for agent, want := range map[string]int{
			"":                          200, // node:http
			"node":                      200,
			"Python/3.13 aiohttp/3.11":  200,
			"curl/8.14.1":               200,
			"Opera/9.80 (Android)":      403,
			"Notes/2.1 (embedded view)": 403,
		} {
			link := form{method: "GET", headers: []string{"User-Agent", agent}}
			if got := f.submit(link, at+"/v1/entities/file/k/events?presence=1"); got != want {
				t.Errorf("%q: %d; want %d", agent, got, want)
			}
		}
	})
}

func TestVisitorsBehindACDNHaveTheirOwnQuotas(t *testing.T) {
	cfg := openToUsers()
	cfg.authorize = false
	runFiles(t, cfg, func(t *testing.T, f *files) {
		g := gateway.New(f.Members[0], gateway.Config{
			Access: gateway.Access{Tokens: testgateway.Tokens(), TrustedProxies: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}},
			Limits: gateway.Limits{UserRate: 1},
		})
		public := f.ServeOn(func(ctx context.Context, at net.Listener) error { return g.ServePublic(ctx, at, nil) })
		for _, at := range []string{public, f.Serve(g)} {
			for i := range 60 {
				f.WantStatus(200, "POST", at+"/v1/call/file.Get?key=k", "X-Forwarded-For", fmt.Sprintf("192.0.2.%d, 203.0.113.1", i))
			}
			for i, want := range []int{200, 200, 429} {
				f.WantStatus(want, "POST", at+"/v1/call/file.Get?key=k", "X-Forwarded-For", fmt.Sprintf("192.0.2.%d, 198.51.100.1, 203.0.113.1", 100+i))
			}
		}
	})
}
