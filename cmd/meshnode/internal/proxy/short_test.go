package proxy

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// dial connects to a proxy.
func (s *site) dial(t *testing.T) (net.Conn, *bufio.Reader) {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(s.url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(limit))
	return conn, bufio.NewReader(conn)
}

// notPlain is a field that makes a request take the long way.
const notPlain = "Connection: keep-alive, x-none\r\n"

// Both ways find the same key in a request, and pass the same on.
func TestBothWaysAgree(t *testing.T) {
	t.Parallel()
	seen := make(chan string, 1)
	all := sites(t, 1, true, func(string) http.Handler {
		return http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.Host == "Ex.com:80" {
				seen <- fmt.Sprint(r.Method, " ", r.RequestURI, " ", r.Header.Get("Mesh-Key"), " ", r.Header["Cookie"])
			}
		})
	})
	for _, c := range []struct{ route, line, head string }{
		{"header:X-Forwarded-For", "/", "X-Forwarded-For: alice\r\n"},
		{"header:Mesh-User", "/", "Mesh-User: alice\r\n"},
		{"query:user", "/?user=a;b&user=bob", ""},
		{"query:user", "/?user=%zz&user=bob", ""},
		{"query:user", "/?user=b%20b", ""},
		{"path:/rooms/{key}/**", "//rooms/a/b", ""},
		{"path:/rooms/{key}/**", "/rooms/a%2Fb/c", ""},
		{"cookie:s", "/", "Cookie: s=a b\r\nCookie: s=c\r\n"},
		{"cookie:s", "/", "Cookie: s=\"q\"\r\n"},
		{"host", "/", ""},
		{"client-ip", "/", ""},
	} {
		route, err := ParseRoute(c.route)
		if err != nil {
			t.Fatal(err)
		}
		cfg := all[0].p.cfg
		cfg.Routes = []Route{route}
		p := newProxy(cfg)
		at := &site{url: listen(t, p, true)}
		var got [2]string
		for i, more := range []string{"", notPlain} {
			conn, in := at.dial(t)
			fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: Ex.com:80\r\n%s%s\r\n", c.line, c.head, more)
			if resp, err := http.ReadResponse(in, nil); err != nil || resp.StatusCode != 200 {
				t.Fatalf("%s %s: %+v, %v", c.route, c.line, resp, err)
			}
			got[i] = testkit.Await(t, limit, "the request", seen)
		}
		if got[0] != got[1] {
			t.Errorf("%s %s%s: the short way gives %q, the long way %q", c.route, c.line, c.head, got[0], got[1])
		}
	}
}

// A request is executed once, though its node leaves while the program works on a long response.
func TestLongResponseOfALeavingNode(t *testing.T) {
	bothWays(t, func(t *testing.T, short bool) {
		var ran atomic.Int32
		began, leaving := make(chan struct{}, 8), make(chan struct{})
		all := sites(t, 3, short, func(name string) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				ran.Add(1)
				began <- struct{}{}
				if name == "n2" {
					<-leaving
				}
				_ = http.NewResponseController(w).Flush()
				_, _ = io.WriteString(w, name+strings.Repeat("x", 300<<10))
			})
		})
		user := userOf(all[2])
		left := make(chan error, 1)
		go func() {
			<-began
			go func() { left <- all[2].node.Stop(context.Background()) }()
			for {
				changed := all[2].node.Changed()
				if ready, _ := all[2].node.Ready(); !ready {
					break
				}
				<-changed
			}
			close(leaving)
		}()
		got := all[0].request(t, "POST", "/", user, strings.NewReader("pay"))
		if got.StatusCode != 200 || len(got.body) != 2+300<<10 || ran.Load() != 1 {
			t.Errorf("%s by %.2s, %d bytes; executed %d times", got.Status, got.body, len(got.body), ran.Load())
		}
		if err := testkit.Await(t, limit, "the node leaves", left); err != nil {
			t.Error(err)
		}
	})
}

// Odd clients are served as net/http serves them.
func TestOddClients(t *testing.T) {
	bothWays(t, func(t *testing.T, short bool) {
		next := make(chan struct{})
		all := sites(t, 1, short, func(string) http.Handler {
			return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.WriteString(w, "part ")
				_ = http.NewResponseController(w).Flush()
				if r.URL.Path == "/slow" {
					<-next
				}
				_, _ = io.WriteString(w, "end")
			})
		})
		conn, in := all[0].dial(t)
		fmt.Fprintf(conn, "GET / HTTP/1.1\nHost: x\n\n")
		if resp, err := http.ReadResponse(in, nil); err != nil || resp.StatusCode != 200 {
			t.Errorf("bare line feeds: %+v, %v", resp, err)
		}
		conn, in = all[0].dial(t)
		fmt.Fprintf(conn, "GET /slow HTTP/1.1\r\nHost: x\r\n\r\n")
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		next <- struct{}{}
		if text, err := io.ReadAll(resp.Body); err != nil || string(text) != "part end" {
			t.Errorf("with another request behind it: %q, %v", text, err)
		}
	})
}

// A request ends when its client goes away, and the proxy ends though a program does not answer.
func TestRequestsThatNobodyWaitsFor(t *testing.T) {
	bothWays(t, func(t *testing.T, short bool) {
		began, ended := make(chan struct{}, 8), make(chan struct{}, 8)
		all := sites(t, 2, short, func(string) http.Handler {
			return http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				began <- struct{}{}
				<-r.Context().Done()
				ended <- struct{}{}
			})
		})
		sent := []string{"", "Connection: Upgrade\r\nUpgrade: echo\r\n"}
		behind := []string{""}
		if short { // net/http does not notice the end behind what it has not read
			behind = append(behind, "more")
		}
		var conns []net.Conn
		for _, owner := range all {
			for _, fields := range sent {
				for _, more := range behind {
					conn, _ := all[0].dial(t)
					conns = append(conns, conn)
					fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: x\r\nX-User: %s\r\n%s\r\n", userOf(owner), fields)
					testkit.Await(t, limit, "the request", began)
					_, _ = io.WriteString(conn, more)
				}
			}
		}
		for _, conn := range conns {
			_ = conn.Close()
		}
		for range conns {
			testkit.Await(t, limit, "the end of a request", ended)
		}
		testkit.Eventually(t, limit, "all have their place in the access log", func() bool {
			text := all[0].access.String()
			return strings.Count(text, `"status":499`) == len(conns) && !strings.Contains(text, `"status":5`)
		})
		conn, _ := all[0].dial(t) // for the end of the test
		fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		testkit.Await(t, limit, "the last request", began)
	})
}

// FuzzPlainResponses checks that a client sees the same in a plain response as in what the program
// has sent, with the same end.
func FuzzPlainResponses(f *testing.F) {
	for _, seed := range []string{
		"HTTP/1.1 200 OK\r\nContent-Length: 5\r\nX: y\r\n\r\nhello",
		"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n3\r\n0\r\n\r\n0\r\n\r\n",
		"HTTP/1.1 204 No Content\r\n\r\n",
		"HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n",
		"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab",
	} {
		f.Add(seed, false)
		f.Add(seed, true)
	}
	f.Fuzz(func(t *testing.T, text string, head bool) {
		method := http.MethodGet
		if head {
			method = http.MethodHead
		}
		c := &appConn{Conn: &scripted{in: strings.NewReader(text)}, buf: make([]byte, firstBuffer)}
		plain, keep, err := c.plainReply(t.Context(), nil, "n", head)
		if err != nil {
			return
		}
		read := func(text string) (string, int) {
			in := bufio.NewReader(strings.NewReader(text))
			r, err := http.ReadResponse(in, &http.Request{Method: method})
			if err != nil {
				return err.Error(), 0
			}
			body, err := io.ReadAll(r.Body)
			rest, _ := io.ReadAll(in)
			return fmt.Sprint(r.StatusCode, " ", string(body), err), len(rest)
		}
		sent, after := read(text)
		got, more := read(string(plain))
		if got != sent || more != 0 || keep && after != 0 {
			t.Fatalf("%s %q:\nthe program says %s and %d bytes more,\nthe client sees %s and %d, of %q", method, text, sent, after, got, more, plain)
		}
	})
}

// scripted is a connection to a program that has sent everything.
type scripted struct {
	net.Conn
	in io.Reader
}

func (s *scripted) Read(b []byte) (int, error)      { return s.in.Read(b) }
func (s *scripted) SetReadDeadline(time.Time) error { return nil }
func (s *scripted) SetDeadline(time.Time) error     { return nil }
