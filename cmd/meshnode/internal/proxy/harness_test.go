package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/sidecar"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, limit)) }

// limit is how long a test waits for an expected event.
const limit = 20 * time.Second

// site is a node with its program and its proxy.
type site struct {
	trace   atomic.Value // string: the trace of the latest request that went over the mesh
	name    string
	node    *node.Node
	program *httptest.Server
	url     string // of the proxy
	client  *http.Client
	p       *Proxy
	access  testkit.Log
}

// bothWays runs a test with proxies whose requests all take the long way, and with those that know
// the short one.
func bothWays(t *testing.T, test func(t *testing.T, short bool)) {
	t.Parallel()
	for _, short := range []bool{false, true} {
		t.Run(fmt.Sprint("short=", short), func(t *testing.T) {
			t.Parallel()
			test(t, short)
		})
	}
}

// listen serves a proxy on a free port, and returns its URL.
func listen(t *testing.T, p *Proxy, short bool) string {
	t.Helper()
	p.lanes.patience = 200 * time.Millisecond
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	rest := func(l net.Listener) error {
		server := &http.Server{Handler: p}
		defer context.AfterFunc(ctx, func() { _ = server.Close() })()
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	}
	ended := make(chan error, 1)
	go func() {
		if short {
			ended <- p.Serve(ctx, l, rest)
		} else {
			ended <- rest(l)
		}
	}()
	t.Cleanup(func() {
		stop()
		if err := testkit.Await(t, limit, "the end of the proxy", ended); err != nil {
			t.Error(err)
		}
	})
	return "http://" + l.Addr().String()
}

// portsTried counts the ports that fixedPort has tried.
var portsTried atomic.Int64

// fixedPort listens on a port that stays free once the test has closed it. The system's own choices
// begin at 32768, and the tests take their ports in turn.
func fixedPort(t *testing.T) net.Listener {
	t.Helper()
	const from, ports = 12_000, 8000
	for range ports {
		port := from + (int64(os.Getpid())*997+portsTried.Add(1))%ports
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			return l
		}
	}
	t.Fatal("no port is free")
	return nil
}

// sites starts nodes with a program each, and with proxies that find the key in the header X-User.
func sites(t *testing.T, n int, short bool, program func(name string) http.Handler) []*site {
	t.Helper()
	all := make([]*site, n)
	var seeds []string
	for i := range all {
		s := &site{name: fmt.Sprint("n", i)}
		s.program = httptest.NewUnstartedServer(program(s.name))
		_ = s.program.Listener.Close()
		s.program.Listener = fixedPort(t)
		s.program.Start()
		t.Cleanup(s.program.Close)
		var err error
		if s.node, err = node.New(node.Config{
			Name: s.name, Seeds: seeds, Profile: membership.Local, Join: node.Join{MinMembers: i + 1},
			Limits: node.Limits{ProbeTimeout: limit}, // who is only slow is not passed by
		}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.node.Close)
		app, err := sidecar.New(sidecar.Config{URL: s.program.URL, Proxied: "web", Network: transport.System()})
		if err != nil {
			t.Fatal(err)
		}
		route, err := ParseRoute("header:X-User")
		if err != nil {
			t.Fatal(err)
		}
		access := zerolog.New(&s.access)
		p := New(Config{Node: s.node, App: app, Service: "web", Routes: []Route{route}, Logger: zerolog.New(zerolog.NewTestWriter(t)), Access: &access, Trace: func(ctx context.Context, parent string) context.Context {
			s.trace.Store(parent)
			return ctx
		}})
		s.p = p
		s.url, s.client = listen(t, p, short), &http.Client{Transport: &http.Transport{}}
		t.Cleanup(s.client.CloseIdleConnections)
		if err := s.node.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		watched := t.Context()
		done := make(chan struct{})
		go func() {
			defer close(done)
			app.Watch(watched, s.node)
		}()
		t.Cleanup(func() { <-done })
		seeds, all[i] = []string{s.node.Addr().String()}, s
	}
	testkit.Eventually(t, limit, "all share the keys", func() bool {
		for _, s := range all {
			members := s.node.Members().Members
			if len(members) != n || s.node.TableOf("web").Len() != n {
				return false
			}
			for _, m := range members {
				if _, can := m.Services.Has(rpc.ServiceID("web")); !can {
					return false
				}
			}
		}
		return true
	})
	return all
}

// userOf returns a user whom a node owns.
func userOf(s *site) string {
	for i := 0; ; i++ {
		user := fmt.Sprint("user-", i)
		if _, owner := s.node.TableOf("web").Lookup(user); owner == s.name {
			return user
		}
	}
}

// answered is a response with its body.
type answered struct {
	*http.Response
	body string
}

// request sends a request of a user through a site.
func (s *site) request(t *testing.T, method, path, user string, body io.Reader) answered {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, s.url+path, body)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("X-User", user)
	resp, err := s.client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatalf("%s %s: %v", method, path, err)
	}
	return answered{resp, string(text)}
}
