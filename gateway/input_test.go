package gateway_test

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/transport/wire"
)

// TestBadInput checks the status and error message for each kind of invalid request.
func TestBadInput(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{Limits: gateway.Limits{MaxBody: 1000}})
		long := strings.Repeat("x", 2000)
		for _, c := range []struct {
			method, path, body string
			headers            []string
			status             int
			message            string
		}{
			{"POST", "/v1/call/cart.Add", "", nil, 400, "no destination"},
			{"POST", "/v1/call/cart.Add?key=k&peer=a", "", nil, 400, "key and peer are different destinations"},
			{"POST", "/v1/call/cart.Add?key=k", "", []string{"Mesh-Any", "random"}, 400, "any and key are different destinations"},
			{"POST", "/v1/call/cart.Add?key=k", "", []string{"Mesh-Key", "other"}, 400, "another value for key"},
			{"POST", "/v1/call/cart.Add?key=k&key=l", "", nil, 400, "2 times"},
			{"POST", "/v1/call/cart.Add?kay=k", "", nil, 400, "there are key, peer, any"},
			{"POST", "/v1/call/cart.Add?key=%zz", "", nil, 400, "query"},
			{"POST", "/v1/call/cart.Add?key=k", "", []string{"Mesh-Colour", "red"}, 400, "choose from key, peer, any"},
			{"POST", "/v1/call/cart.Add?key=k", "", []string{"Mesh-Meta-Mesh-Durable", "x"}, 400, "is reserved"},
			{"POST", "/v1/call/cart.Add?key=k&timeout=5", "", nil, 400, "500ms"},
			{"POST", "/v1/call/cart.Add?key=k&timeout=-5s", "", nil, 400, "500ms"},
			{"POST", "/v1/call/cart.Add?any=fastest", "", nil, 400, "round-robin"},
			{"POST", "/v1/call/cart.Add?peer", "", nil, 400, "name of a node"},
			{"POST", "/v1/call/cart.Add?peer=nobody", "", nil, 503, "nobody"},
			{"POST", "/v1/call/cart.Add?key=k&hedge=10ms", "", nil, 400, "idempotent"},
			{"POST", "/v1/call/cart.Add?key=k&priority=high", "", nil, 400, "critical"},
			{"POST", "/v1/call/cart.Add?key=k&idempotent=maybe", "", nil, 400, "true or false"},
			{"POST", "/v1/call/cart.Add?any&owner-only", "", nil, 400, "owner-only"},
			{"POST", "/v1/call/cart.Add?key=k&delay=1h", "", nil, 400, "add durable"},
			{"POST", "/v1/call/cart.Add?key=k&durable&delay=-1h", "", nil, 400, "delay"},
			{"POST", "/v1/call/cart.Add?key=" + strings.Repeat("k", wire.MaxKey+1), "", nil, 400, "at most 8192"},
			{"POST", "/v1/call/cart.Add?key=k", "{", nil, 400, "not JSON"},
			{"POST", "/v1/call/cart.Add?key=k", `{"a":1,"a":2}`, nil, 400, "twice"},
			{"POST", "/v1/call/cart.Add?key=k", "\xff", nil, 400, "UTF-8"},
			{"POST", "/v1/call/cart.Add?key=k", "\xc1", []string{"Content-Type", "application/msgpack"}, 400, "msgpack"},
			{"POST", "/v1/call/cart.Add?key=k", "\x01\x01", []string{"Content-Type", "application/msgpack"}, 400, "msgpack"},
			{"POST", "/v1/call/cart.Add?key=k", "<a/>", []string{"Content-Type", "text/xml"}, 415, "application/json"},
			{"POST", "/v1/call/cart.Add?key=k", "{}", []string{"Content-Type", "application/json; charset=latin1"}, 415, "application/json"},
			{"POST", "/v1/call/cart.Add?key=k", "{}", []string{"Accept", "text/html"}, 406, "application/json"},
			{"POST", "/v1/call/cart.Add?key=k", long, nil, 413, "1000 bytes"},
			{"GET", "/v1/call/cart.Add?key=k", "", nil, 405, "want POST"},
			{"DELETE", "/v1/members", "", nil, 405, "want GET"},
			{"GET", "/v1/stream/cart.Sums?key=k", "{}", nil, 400, "no body"},
			{"POST", "/v1/call/bad%20name?key=k", "", nil, 400, "bad method name"},
			{"GET", "/v1/nothing", "", nil, 404, "/ lists"},
			{"GET", "/v1/owner", "", nil, 400, "?key=KEY"},
			{"GET", "/v1/owner?key=a&n=0", "", nil, 400, "1 to 1000"},
			{"GET", "/v1/explain?key=a&service=nope", "", nil, 404, "no member serves"},
			{"GET", "/v1/explain", "", nil, 400, "?key=KEY"},
			{"GET", "/v1/stream/cart.Sums?key=k&message=%7B", "", []string{"Sec-Fetch-Site", "same-origin"}, 400, "not JSON"},
			{"POST", "/v1/stream/cart.Sums?key=k", "", []string{"Accept", "application/json"}, 406, "text/event-stream"},
			{"POST", "/v1/stream/cart.Add?key=k", "", nil, 501, "a unary method"},
			{"POST", "/v1/call/cart.Sums?key=k", "", nil, 501, "a stream"},
		} {
			a := l.Send(c.method, l.URLs[0]+c.path, c.body, c.headers...)
			if p := testgateway.Decoded[problem.Problem](t, a); a.StatusCode != c.status || p.Status != c.status || !strings.Contains(p.Detail, c.message) {
				t.Errorf("%s %.80s %.20q %v: %d %s; want %d with %q", c.method, c.path, c.body, c.headers, a.StatusCode, a.Text, c.status, c.message)
			}
			if c.status == 405 && a.Header.Get("Allow") == "" {
				t.Errorf("%s %s: no header Allow", c.method, c.path)
			}
		}
		if a := l.Send("POST", l.URLs[0]+"/v1/call/cart.Add?key=k", ""); a.StatusCode != 200 {
			t.Errorf("afterwards: %d %s", a.StatusCode, a.Text)
		}
		if a := l.Send("GET", l.URLs[0]+"/metrics", ""); !strings.Contains(a.Text, `meshnode_http_responses_total{status="415"} 2`) {
			t.Error("the metrics do not count the responses")
		}
	})
}

// TestOpenAPI checks that the OpenAPI document and the served routes match.
func TestOpenAPI(t *testing.T) {
	t.Parallel()
	g := testgateway.Idle(t)
	w := httptest.NewRecorder()
	g.ServeHTTP(w, testgateway.LocalRequest("GET", "/v1/openapi.json", nil))
	type operation struct {
		Summary    string
		Parameters []struct {
			Name, In, Description string
			Schema                struct{ Enum []string }
		}
		Responses map[string]any
	}
	doc := testgateway.Decoded[struct {
		OpenAPI string
		Paths   map[string]map[string]operation
	}](t, testgateway.Response{Response: w.Result(), Text: w.Body.String()})
	if doc.OpenAPI != "3.1.0" || len(doc.Paths) != len(g.Inspect().Routes) {
		t.Fatalf("version %q with %d paths", doc.OpenAPI, len(doc.Paths))
	}
	for path, methods := range doc.Paths {
		for method, op := range methods {
			if op.Summary == "" || op.Responses["default"] == nil {
				t.Errorf("%s %s: %+v", method, path, op)
			}
			// Every documented operation is routed: the request may be invalid, but its path,
			// method and parameter names must be known.
			target := strings.ReplaceAll(path, "{method}", "x.Y")
			q := url.Values{}
			for _, p := range op.Parameters {
				if p.In == "query" && !slices.Contains([]string{"peer", "any"}, p.Name) {
					q.Set(p.Name, "1s")
				}
			}
			if strings.HasSuffix(path, "events") {
				continue
			}
			r := testgateway.LocalRequest(strings.ToUpper(method), target+"?"+q.Encode(), nil)
			w := httptest.NewRecorder()
			if g.ServeHTTP(w, r); w.Code == http.StatusNotFound || w.Code == http.StatusMethodNotAllowed ||
				strings.Contains(w.Body.String(), "no query parameter is called") {
				t.Errorf("%s %s is described and not served: %d %s", method, path, w.Code, w.Body)
			}
		}
	}
}
