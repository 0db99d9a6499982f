package mux

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/portmux"
	"github.com/meshnode/meshnode/transport/sockets"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, time.Second)) }

// waitTimeout is how long a test waits for what must happen.
const waitTimeout = 20 * time.Second

var seedFlag = flag.Uint64("seed", 0, "seed of random tests; 0: one of the clock")

// seeded returns a random source. If the test fails, it logs how to repeat the run.
func seeded(t *testing.T) *rand.Rand {
	seed := *seedFlag
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("repeat with: go test %s./transport/mux -run '^%s$' -seed %d", testkit.Size("", "-tags long "), t.Name(), seed)
		}
	})
	return rand.New(rand.NewPCG(seed, 1))
}

// harness is a network and the endpoints that a test creates on it.
type harness struct {
	testing.TB
	net sockets.Network
}

// secure reports whether the harness's endpoints use TLS.
func (l *harness) secure() bool {
	_, ok := l.net.(*tlsNet)
	return ok
}

// methods is a handler that selects a function by the method's name. It refuses unknown methods.
type methods map[string]func(*Incoming)

func (m methods) ServeCall(in *Incoming) {
	if serve := m[string(in.Method)]; serve != nil {
		serve(in)
		return
	}
	rejectAll{}.ServeCall(in)
}

// host is an endpoint with its port.
type host struct {
	*Endpoint
	port    *portmux.Port
	addr    string
	refused atomic.Int64 // streams that the port refused
}

// endpoint returns an endpoint that is closed at the end of the test.
func (l *harness) endpoint(cfg Config) *Endpoint {
	l.Helper()
	cfg.Network = l.net
	if n, ok := l.net.(*tlsNet); ok {
		n.configure(&cfg)
	}
	if cfg.Cluster == "" {
		cfg.Cluster = "test"
	}
	ep, err := NewEndpoint(cfg)
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(ep.Close)
	return ep
}

// host returns an endpoint that listens. more may change which streams its port accepts.
func (l *harness) host(cfg Config, more ...func(*portmux.Handlers)) *host {
	l.Helper()
	port, err := portmux.Open(context.Background(), l.net, "127.0.0.1:0")
	if err != nil {
		l.Fatal(err)
	}
	h := &host{port: port, addr: port.Addr().String()}
	ended := make(chan error, 1)
	l.Cleanup(func() { // runs after the endpoint's cleanup
		if err := errors.Join(port.Close(), <-ended); err != nil {
			l.Error(err)
		}
	})
	h.Endpoint = l.endpoint(cfg)
	streams := portmux.Handlers{Mesh: h.ServeConn, Wrap: h.withRawSyscalls, TLS: h.cfg.TLS, Refused: func(r portmux.Refusal) {
		h.refused.Add(1)
		h.Endpoint.refused(r)
	}}
	for _, change := range more {
		change(&streams)
	}
	go func() { ended <- port.Serve(streams) }()
	return h
}

// dial connects ep to h.
func (l *harness) dial(ep *Endpoint, h *host) *Conn {
	l.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	c, err := ep.Dial(ctx, h.addr, h.cfg.Name)
	if err != nil {
		l.Fatal(err)
	}
	return c
}

// pair returns a connection from a client "a" to a server "b" with the given handler.
func (l *harness) pair(handler Handler) (*Conn, *host) {
	l.Helper()
	h := l.host(Config{Name: "b", Handler: handler})
	return l.dial(l.endpoint(Config{Name: "a"}), h), h
}

// far returns the server's side of the connection. There must be exactly one.
func (h *host) far(t testing.TB) *Conn {
	t.Helper()
	var c *Conn
	testkit.Eventually(t, waitTimeout, "a connection at the server", func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		for c = range h.conns {
		}
		return len(h.conns) == 1
	})
	return c
}

// receive waits for a value.
func receive[T any](t testing.TB, what string, ch <-chan T) T {
	t.Helper()
	return testkit.Await(t, waitTimeout, what, ch)
}

// hold waits until a handler is released. It has a time limit, so that a test that failed earlier
// does not hang in Close.
func hold(release <-chan struct{}) {
	select {
	case <-release:
	case <-time.After(waitTimeout):
	}
}

// same fails the test unless got is want.
func same[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}

// is fails the test unless err wraps target and IsUnsent(err) is unsent.
func is(t testing.TB, what string, err, target error, unsent bool) {
	t.Helper()
	if !errors.Is(err, target) || IsUnsent(err) != unsent {
		t.Errorf("%s: %v (unsent: %v), want %v (unsent: %v)", what, err, IsUnsent(err), target, unsent)
	}
}

// counts fails the test unless a counter reaches n and stays there.
func counts(t testing.TB, ep *Endpoint, c counter, n uint64) {
	t.Helper()
	testkit.Eventually(t, waitTimeout, c.String()+" to count", func() bool { return ep.stats.get(c) >= n })
	same(t, c.String(), ep.stats.get(c), n)
}

// call makes a call that must succeed and returns the reply's body.
func call(t testing.TB, c *Conn, method string, body []byte) []byte {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	r, err := c.Call(ctx, &Request{Method: method, Body: body})
	if err != nil {
		t.Errorf("call of %s with %d bytes: %v", method, len(body), err)
		return nil
	}
	defer r.Release()
	same(t, "code of "+method, r.Code, CodeOK)
	return append([]byte(nil), r.Body...)
}

// answer is the result of an asynchronous call.
type answer struct {
	code uint64
	err  error
}

// goCall makes a call on a goroutine.
func goCall(ctx context.Context, c *Conn, req *Request) <-chan answer {
	ch := make(chan answer, 1)
	go func() {
		r, err := c.Call(ctx, req)
		a := answer{err: err}
		if err == nil {
			a.code = r.Code
			r.Release()
		}
		ch <- a
	}()
	return ch
}

// isNot fails the test if err wraps target.
func isNot(t testing.TB, what string, err, target error) {
	t.Helper()
	if errors.Is(err, target) {
		t.Errorf("%s: %v, which must not be %v", what, err, target)
	}
}

func (s *stats) get(c counter) uint64 { return s.counts[c].Load() }

func (c counter) String() string { return counters[c].name }

// reasons returns the errors that have a goaway code, indexed by code.
func reasons() (errs []error) {
	for code := uint64(0); connerr.Code(connerr.FromCode(code, "")) == code; code++ {
		errs = append(errs, connerr.FromCode(code, "").Err)
	}
	return errs
}

// Closed returns a channel that is closed when the connection closes. Err then returns the cause.
func (c *Conn) Closed() <-chan struct{} { return c.closed }

// Err returns why the connection closed, or nil while it is open.
func (c *Conn) Err() error {
	select {
	case <-c.closed:
		return c.cause
	default:
		return nil
	}
}
