package mux

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/portmux"
	"github.com/meshnode/meshnode/transport/wire"
)

// remoteNetwork dials from a different source address.
type remoteNetwork struct {
	*memnet.Network
	ip string
}

func (n remoteNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.DialFrom(ctx, n.ip, addr)
}

// from returns a harness that dials from ip.
func (l *harness) from(ip string) *harness {
	return &harness{l.TB, remoteNetwork{l.net.(*memnet.Network), ip}}
}

// At MaxConns, the least recently used connection is evicted, and its peer learns the reason.
func TestMaxConns(t *testing.T) {
	// Not parallel: the goaway must be written within abortFlushTimeout.
	overAllVirtual(t, func(l *harness) {
		h := l.host(Config{Name: "b", Handler: echo{}, Limits: Limits{MaxConns: 2}})
		ep := l.endpoint(Config{})
		first, second := l.dial(ep, h), l.dial(ep, h)
		call(l, second, "echo", []byte("x"))
		third := l.dial(ep, h)
		receive(l, "end of the first", first.Closed())
		is(l, "the first", first.Err(), connerr.ErrTooManyConns, false)
		call(l, second, "echo", []byte("go on"))
		call(l, third, "echo", []byte("in place of the first"))
		counts(l, h.Endpoint, connsEvicted, 1)
		testkit.Eventually(l, waitTimeout, "two connections", func() bool { return h.Conns() == 2 })
	})
}

// A connection with an in-flight call is not evicted for another one from the same address. The new
// one is rejected with ErrTooManyConns.
func TestMaxConnsInUse(t *testing.T) {
	t.Parallel()
	overAll(t, func(l *harness) {
		release, held := make(chan struct{}), make(chan struct{}, 2)
		h := l.host(Config{Name: "b", Limits: Limits{MaxConns: 2}, Handler: methods{
			"echo": echo{}.ServeCall,
			"hold": func(in *Incoming) { held <- struct{}{}; hold(release); _ = in.Reply(CodeOK, nil, nil) },
		}})
		ep := l.endpoint(Config{})
		var conns []*Conn
		var calls []<-chan answer
		for range 2 {
			c := l.dial(ep, h)
			conns, calls = append(conns, c), append(calls, goCall(context.Background(), c, &Request{Method: "hold"}))
			receive(l, "call", held)
		}
		_, err := ep.Dial(context.Background(), h.addr, "b")
		is(l, "third", err, connerr.ErrTooManyConns, false)
		counts(l, h.Endpoint, connsRefused, 1)
		close(release)
		for i, c := range calls {
			is(l, "call", receive(l, "answer", c).err, nil, false)
			same(l, "echo", string(call(l, conns[i], "echo", []byte("x"))), "x")
		}
	})
}

// A flood of connections from one address does not lock out other addresses, and a flood from many
// addresses does not evict members.
func TestConnectionFloodEvictsOnlyItself(t *testing.T) {
	l := &harness{t, memnet.New(64 << 10)}
	begun := make(chan struct{}, 100)
	h := l.host(Config{
		Name: "b", Limits: Limits{MaxConns: 32},
		IsMember: func(a netip.Addr) bool { return a == netip.MustParseAddr("10.0.0.1") },
		Handler: methods{"echo": echo{}.ServeCall, "hang": func(in *Incoming) {
			begun <- struct{}{}
			<-in.Context().Done()
			_ = in.Reply(codeCanceled, nil, nil)
		}},
	})
	friend, member := l.from("10.0.0.2"), l.from("10.0.0.1")
	stays, joined := friend.dial(friend.endpoint(Config{}), h), member.dial(member.endpoint(Config{Name: "a"}), h)
	crowd := l.from("10.9.9.9")
	flood := crowd.endpoint(Config{})
	for i := range 50 {
		c, err := flood.Dial(t.Context(), h.addr, "b")
		if err == nil && i%2 == 0 {
			goCall(t.Context(), c, &Request{Method: "hang"})
			receive(t, "call", begun)
		}
	}
	for range 5 {
		ep := friend.endpoint(Config{})
		call(t, friend.dial(ep, h), "echo", nil)
		ep.Close()
	}
	same(t, "echo", string(call(t, stays, "echo", []byte("x"))), "x")
	for i := range 100 {
		one := l.from(fmt.Sprint("10.1.0.", i))
		one.dial(one.endpoint(Config{}), h)
	}
	same(t, "echo of a member", string(call(t, joined, "echo", []byte("x"))), "x")
	testkit.Eventually(t, waitTimeout, "as many as may be", func() bool { return h.Conns() <= 32 })
}

// Connections with occasional calls are not evicted before an idle one.
func TestLeastRecentlyUsedIsEvicted(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{t, memnet.New(64 << 10)}
		h := l.host(Config{Name: "b", Handler: echo{}, Limits: Limits{MaxConns: 3}})
		ep := l.endpoint(Config{})
		conns := []*Conn{l.dial(ep, h), l.dial(ep, h), l.dial(ep, h)}
		for _, i := range []int{0, 2} {
			time.Sleep(defaultKeepalive)
			call(t, conns[i], "echo", nil)
		}
		time.Sleep(defaultKeepalive)
		l.dial(ep, h)
		synctest.Wait()
		for i, c := range conns {
			same(t, fmt.Sprint("connection ", i, " lives"), c.Err() == nil, i != 1)
		}
	})
}

// TestHandshakeFloodEvictsOnlyItself checks that a flood of unfinished handshakes from one address
// evicts none from another, and that evictions at either stage are counted and logged once.
func TestHandshakeFloodEvictsOnlyItself(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		const limit, unreserved, flood = 40, 30, 200
		l := &harness{t, memnet.New(64 << 10)}
		var log testkit.Log
		h := l.host(Config{Name: "b", Handler: echo{}, Logger: zerolog.New(&log)})
		h.handshaking = connlimit.NewUnauthenticated(limit, nil)
		slow := l.raw(h)
		slow.write([]byte(wire.Preface))
		for range flood {
			synctest.Wait()
			l.from("10.9.9.9").raw(h).write([]byte(wire.Preface))
		}
		synctest.Wait()
		same(t, "pending handshakes", h.handshaking.Len(), unreserved)
		slow.write(helloFrame(nil, &wire.Hello{Version: wire.Version}))
		_, head, _ := slow.next()
		same(t, "response to the oldest handshake", head.Kind, wire.KindHello)
		call(t, l.dial(l.endpoint(Config{Name: "a"}), h), "echo", nil)
		h.Endpoint.refused(portmux.Refusal{Err: connlimit.ErrEvicted})
		counts(t, h.Endpoint, unauthenticatedEvicted, flood+1-unreserved+1)
		same(t, "log lines", strings.Count(log.String(), "too many unauthenticated connections"), 1)
	})
}
