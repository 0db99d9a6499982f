package gateway_test

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// dial opens a plain connection to the first gateway.
func dial(l *testgateway.Harness) net.Conn {
	t := l.T
	t.Helper()
	c, err := l.Dial(t.Context(), "tcp", strings.TrimPrefix(l.URLs[0], "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	_ = c.SetDeadline(time.Now().Add(testgateway.Timeout))
	return c
}

func TestSlowAndMalformedRequests(t *testing.T) {
	shortTimeout := gateway.Limits{ClientTimeout: 200 * time.Millisecond}
	smallBody := gateway.Limits{MaxBody: 1 << 20}
	head := "POST /v1/call/cart.Add?key=k HTTP/1.1\r\nHost: localhost\r\n"
	chunk := "10000\r\n" + strings.Repeat(" ", 1<<16) + "\r\n"
	for _, c := range []struct {
		what, send, want string
		limits           gateway.Limits
	}{
		{"a body that does not come", head + "Content-Length: 10\r\n\r\n{", "408", shortTimeout},
		{"an endless body", head + "Transfer-Encoding: chunked\r\n\r\n" + strings.Repeat(chunk, 17), "413", smallBody},
		{"a body that breaks off", head + "Transfer-Encoding: chunked\r\n\r\nzz\r\n", "400", smallBody},
		{"a header that does not end", head + "X: ", "EOF", shortTimeout},
		{"a header that is too long", head + "X: " + strings.Repeat("x", testgateway.MaxHeader+8192) + "\r\n\r\n", "431", smallBody},
		{"no HTTP", "\x16\x03\x01\x00\r\n\r\n", "400", shortTimeout},
		{"two lengths", head + "Content-Length: 1\r\nContent-Length: 2\r\n\r\n{}", "400", smallBody},
		{"no host", "GET /livez HTTP/1.1\r\n\r\n", "400", smallBody},
	} {
		t.Run(c.what, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				nc := dial(testgateway.New(t, 1, gateway.Config{Limits: c.limits}))
				go func() { _, _ = io.WriteString(nc, c.send) }()
				got := "EOF"
				if resp, err := http.ReadResponse(bufio.NewReader(nc), nil); err == nil {
					got = resp.Status
					resp.Body.Close()
				}
				if !strings.HasPrefix(got, c.want) {
					t.Errorf("%s; want %s", got, c.want)
				}
			})
		})
	}
}

// Requests are rejected while other bodies exhaust Limits.MaxBodies, and served again afterwards.
func TestBodyMemoryLimit(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{Limits: gateway.Limits{MaxBody: 1 << 20, MaxBodies: 300 << 10}})
		slow := dial(l)
		if _, err := io.WriteString(slow, "POST /v1/call/cart.Add?key=k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 300000\r\n\r\n"+strings.Repeat(" ", 200<<10)); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, testgateway.Timeout, "the partial body to be buffered", func() bool { // before other requests use the budget
			_, rest, _ := strings.Cut(l.Send("GET", l.URLs[0]+"/metrics", "").Text, "\nmeshnode_http_body_bytes ")
			text, _, _ := strings.Cut(rest, "\n")
			n, err := strconv.ParseFloat(text, 64)
			return err == nil && n > 200<<10
		})
		testkit.Eventually(t, testgateway.Timeout, "a refusal", func() bool {
			a := l.Send("POST", l.URLs[0]+"/v1/call/cart.Add?key=k", strings.Repeat(" ", 60<<10)+"{}")
			return a.StatusCode == 503 && a.Header.Get("Retry-After") == "1"
		})
		slow.Close()
		testkit.Eventually(t, testgateway.Timeout, "an answer", func() bool {
			return l.Send("POST", l.URLs[0]+"/v1/call/cart.Add?key=k", strings.Repeat(" ", 60<<10)+"{}").StatusCode == 200
		})
		if a := l.Send("GET", l.URLs[0]+"/metrics", ""); !strings.Contains(a.Text, "meshnode_http_body_bytes 0\n") {
			t.Error("some memory is still counted")
		}
	})
}

// A flood of idle connections neither locks out new clients nor evicts active ones.
func TestIdleConnectionsAreEvicted(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{Limits: gateway.Limits{MaxConns: 10}})
		working := make(chan int, 1)
		go func() { // an active connection is not evicted
			resp, err := l.Client.Post(l.URLs[0]+"/v1/call/cart.Hang?key=k&timeout=2s", "", nil)
			if err != nil {
				working <- 0
				return
			}
			resp.Body.Close()
			working <- resp.StatusCode
		}()
		testkit.Await(t, testgateway.Timeout, "the in-flight call", l.HangStarted)
		for range 30 {
			dial(l)
		}
		if a := l.Send("GET", l.URLs[0]+"/livez", ""); a.StatusCode != 200 {
			t.Errorf("status %d", a.StatusCode)
		}
		if status := testkit.Await(t, testgateway.Timeout, "end of the call", working); status != 504 {
			t.Errorf("the in-flight call ended with %d", status)
		}
	})
}

func TestStreamLimit(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 1, gateway.Config{Limits: gateway.Limits{MaxStreams: 1}})
		resp, err := l.Client.Get(l.URLs[0] + "/v1/events")
		if err != nil {
			t.Fatal(err)
		}
		if a := l.Send("GET", l.URLs[0]+"/v1/events", ""); a.StatusCode != 503 {
			t.Errorf("a second subscriber: %d", a.StatusCode)
		}
		resp.Body.Close()
		testkit.Eventually(t, testgateway.Timeout, "a free stream slot", func() bool {
			return l.Send("POST", l.URLs[0]+"/v1/stream/cart.Sums?key=k", "").StatusCode == 200
		})
	})
}
