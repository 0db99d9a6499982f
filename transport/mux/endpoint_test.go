package mux

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/sockets"
	"github.com/meshnode/meshnode/transport/wire"
)

// silent returns the address of a listener that never answers.
func (l *harness) silent() string {
	l.Helper()
	ln, err := l.net.Listen(context.Background(), "127.0.0.1:0")
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(func() { _ = ln.Close() })
	return ln.Addr().String()
}

// TestHandshakeTimeout checks that a dial to a server that never responds fails, and that the error
// distinguishes the endpoint's timeout from the caller's deadline or cancellation.
func TestHandshakeTimeout(t *testing.T) {
	const soon = 20 * time.Millisecond
	overAllVirtual(t, func(l *harness) {
		addr := l.silent()
		for name, cfg := range map[string]Config{
			"handshake": {Limits: Limits{HandshakeTimeout: soon, DialTimeout: time.Hour}},
			"dial":      {Limits: Limits{HandshakeTimeout: time.Hour, DialTimeout: soon}},
		} {
			ep := l.endpoint(cfg)
			_, err := ep.Dial(context.Background(), addr, "")
			is(l, name+" timeout", err, connerr.ErrHandshakeTimeout, false)
			isNot(l, name+" timeout", err, context.DeadlineExceeded)
			counts(l, ep, dialsFailed, 1)
		}
		ep := l.endpoint(Config{Limits: Limits{HandshakeTimeout: time.Hour, DialTimeout: time.Hour}})
		ctx, cancel := context.WithTimeout(context.Background(), soon)
		_, err := ep.Dial(ctx, addr, "")
		cancel()
		is(l, "caller's deadline", err, context.DeadlineExceeded, false)
		ctx, cancel = context.WithCancel(context.Background())
		time.AfterFunc(soon, cancel)
		_, err = ep.Dial(ctx, addr, "")
		is(l, "caller's cancel", err, context.Canceled, false)
		isNot(l, "caller's cancel", err, connerr.ErrHandshakeTimeout)
	})
}

// TestConnectTimeout checks that DialTimeout during connect is not reported as the caller's
// deadline.
func TestConnectTimeout(t *testing.T) {
	l := &harness{t, hung{memnet.New(100)}}
	ep := l.endpoint(Config{Limits: Limits{DialTimeout: 20 * time.Millisecond}})
	_, err := ep.Dial(context.Background(), "127.0.0.1:1", "")
	is(t, "dial", err, connerr.ErrHandshakeTimeout, false)
	isNot(t, "dial", err, context.DeadlineExceeded)
}

// hung is a network whose dials wait for their context.
type hung struct{ sockets.Network }

func (hung) Dial(ctx context.Context, _ string) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// TestPendingHandshakeLimit checks that the oldest unfinished handshake is evicted at the limit.
func TestPendingHandshakeLimit(t *testing.T) { simtime.Test(t, pendingHandshakeLimit) }

func pendingHandshakeLimit(t *testing.T) {
	l := &harness{t, memnet.New(1000)}
	h := l.host(Config{Name: "b", Limits: Limits{HandshakeTimeout: time.Hour}})
	pending := make([]*raw, connlimit.MaxUnauthenticated-128) // the rest is reserved for members
	for i := range pending {
		pending[i] = l.raw(h)
		pending[i].write([]byte("m"))
		testkit.Eventually(t, waitTimeout, "client", func() bool { return h.pendingHandshakes() == i+1 })
	}
	l.rawClient(h)
	counts(t, h.Endpoint, connsRefused, 1)
	counts(t, h.Endpoint, unauthenticatedEvicted, 1)
	pending[0].ended()
	closed := make(chan struct{})
	go func() { h.Close(); close(closed) }()
	receive(t, "end of Close, which cuts them all", closed)
	same(t, "pendingHandshakes", h.pendingHandshakes(), 0)
}

// TestEndpointClose checks that Close stops everything, may be called again, and prevents new
// connections.
func TestEndpointClose(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		h := l.host(Config{Name: "b", Handler: echo{}})
		ep := l.endpoint(Config{})
		c := l.dial(ep, h)
		call(l, c, "echo", nil)
		h.Close()
		h.Close()
		receive(l, "end of the connection", c.Closed())
		_, err := h.Dial(context.Background(), h.addr, "")
		is(l, "dial", err, ErrClosed, false)
		_, err = h.Peer("b", h.addr).Conn(context.Background())
		is(l, "peer", err, ErrClosed, true)
		h.Drain(context.Background()) // nothing to drain
		late := l.raw(h)
		_, _ = late.nc.Write([]byte(wire.Preface)) // may arrive after the end
		late.ended()
		counts(l, h.Endpoint, connsAccepted, 1)
	})
}

func TestConfig(t *testing.T) {
	for name, cfg := range map[string]Config{
		"MaxBody":      {Limits: Limits{MaxBody: 1023}},
		"MaxBody ":     {Limits: Limits{MaxBody: wire.MaxBody + 1}},
		"MaxBody  ":    {Limits: Limits{MaxBody: -1}},
		"MaxCalls":     {Limits: Limits{MaxCalls: -1}},
		"node name":    {Name: "a b"},
		"cluster name": {Cluster: strings.Repeat("c", wire.MaxName+1)},
	} {
		if _, err := NewEndpoint(cfg); err == nil || !strings.Contains(err.Error(), strings.TrimSpace(name)) {
			t.Errorf("%+v: %v, want an error about the %s", cfg, err, name)
		}
	}
	ep := newEndpoint(t, Config{})
	same(t, "body limit", ep.cfg.MaxBody, 4<<20)
	same(t, "call limit", ep.cfg.MaxCalls, defaultMaxCalls)
	same(t, "write timeout", ep.cfg.WriteTimeout, defaultWriteTimeout)
	same(t, "handshake timeout", ep.cfg.HandshakeTimeout, defaultHandshakeTimeout)
	same(t, "dial timeout", ep.cfg.DialTimeout, defaultDialTimeout)
}

// TestNoHandler checks that an endpoint without a handler tells its callers so.
func TestNoHandler(t *testing.T) {
	l := &harness{t, sockets.System()}
	c, _ := l.pair(nil)
	r, err := c.Call(context.Background(), &Request{Method: "m"})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Release()
	same(t, "code", r.Code, codeUnimplemented)
	if len(r.Meta.Message) == 0 {
		t.Error("no word about why")
	}
}

func TestCounters(t *testing.T) {
	ep := newEndpoint(t, Config{})
	all := ep.Stats()
	same(t, "counters", len(all), int(counterCount))
	for c := range counterCount {
		ep.stats.add(c, uint64(c)+1)
		if _, ok := all[c.String()]; !ok || c.String() == "" {
			t.Errorf("counter %d is called %q", c, c)
		}
	}
	for c := range counterCount {
		same(t, c.String(), ep.Stats()[c.String()], uint64(c)+1)
	}
}
