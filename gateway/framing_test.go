package gateway_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

const (
	echoHead     = "POST /v1/call/mesh.Echo?key=k HTTP/1.1\r\nHost: localhost\r\n"
	chunkedField = "Transfer-Encoding: chunked\r\n"
	lastRequest  = "GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
)

// statuses writes raw to a new connection and returns the status of every response on it.
func statuses(l *testgateway.Harness, raw string) (got []int) {
	nc := dial(l)
	_, _ = io.WriteString(nc, raw)
	for in := bufio.NewReader(nc); ; {
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			return got
		}
		_, _ = io.Copy(io.Discard, resp.Body)
		got = append(got, resp.StatusCode)
	}
}

// Each request has a second one after its last chunk but within its Content-Length. A proxy that
// uses Content-Length sees one request, so the gateway must not serve the second.
func TestSmuggledRequestIsNotServed(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		const body = "2\r\n{}\r\n0\r\n\r\n" + lastRequest
		length := fmt.Sprintf("Content-Length: %d\r\n", len(body))
		both := length + chunkedField + "\r\n" + body
		for name, c := range map[string]struct {
			send string
			want []int
		}{
			"length first":     {echoHead + both, []int{200}},
			"length last":      {echoHead + chunkedField + length + "\r\n" + body, []int{200}},
			"folded length":    {echoHead + "Content-Length:\r\n 2\r\n" + chunkedField + "\r\n" + body, []int{200}},
			"after keep-alive": {echoHead + "Content-Length: 2\r\n\r\n{}" + echoHead + both, []int{200, 200}},
			"unread body":      {"POST /nothing HTTP/1.1\r\nHost: localhost\r\n" + both, []int{404}},
			"OPTIONS *":        {"OPTIONS * HTTP/1.1\r\nHost: localhost\r\n" + both, []int{200}},
			"failed upgrade":   {"POST /v1/stream/cart.Sums?key=k HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\n" + both, []int{400}},
			// Here the roles are reversed: net/http ignores Transfer-Encoding in HTTP/1.0.
			"HTTP/1.0": {"GET /livez HTTP/1.0\r\nHost: localhost\r\nConnection: keep-alive\r\n" + chunkedField + "\r\n" + lastRequest, []int{200}},
		} {
			if got := statuses(l, c.send); !slices.Equal(got, c.want) {
				t.Errorf("%s: statuses %d, want %d", name, got, c.want)
			}
		}
	})
}

func TestHandlerCannotKeepAmbiguousConnection(t *testing.T) {
	const chunked = echoHead + chunkedField + "\r\n0\r\n\r\n"
	for name, handle := range map[string]func(http.ResponseWriter){
		"header replaced": func(w http.ResponseWriter) { w.Header().Set("Connection", "keep-alive") },
		// httputil.ReverseProxy clears the header after it relays a 1xx response.
		"header cleared": func(w http.ResponseWriter) { clear(w.Header()); w.(http.Flusher).Flush() },
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := testgateway.New(t, 1, gateway.Config{})
				var served atomic.Int32
				l.URLs[0] = l.ServeWith(gateway.New(l.Members[0], gateway.Config{}), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					served.Add(1)
					handle(w)
				}))
				for _, raw := range []string{
					chunked, chunked + lastRequest, chunked + "malformed\r\n\r\n",
					"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n" + lastRequest,
				} {
					start := time.Now()
					got := statuses(l, raw)
					took := time.Since(start)
					time.Sleep(time.Second) // a buffered request could run after the close
					if n := served.Swap(0); n != 1 || !slices.Equal(got, []int{200}) || took > time.Second {
						t.Errorf("%q: served %d, statuses %d, closed after %v; want one 200 and a prompt close", raw, n, got, took)
					}
				}
			})
		})
	}
}

func TestUnambiguousRequestsKeepConnection(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{})
		got := statuses(l, echoHead+"Content-Length: 2\r\n\r\n{}"+"OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n"+lastRequest)
		if !slices.Equal(got, []int{200, 200, 200}) {
			t.Errorf("statuses %d, want three times 200", got)
		}
	})
}
