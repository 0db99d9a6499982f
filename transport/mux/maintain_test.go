package mux

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/sockets"
)

// TestStaleWriteDeadline checks that a write succeeds long after the last write with a deadline.
// That deadline has passed and must not count any more.
func TestStaleWriteDeadline(t *testing.T) {
	l := &harness{t, sockets.System()}
	h := l.host(Config{Name: "b", Handler: echo{}})
	c := l.dial(l.endpoint(Config{Name: "a"}), h)
	far := h.far(t)
	for range 5 {
		for _, side := range []*Conn{c, far} { // as the flusher has left it long ago
			side.out.mu.Lock()
			if !side.out.busy {
				side.out.deadline = time.Now().Add(-time.Second)
				_ = side.out.nc.SetWriteDeadline(side.out.deadline)
			}
			side.out.mu.Unlock()
		}
		same(t, "echo", string(call(t, c, "echo", []byte("x"))), "x")
	}
}

// silentPeer returns a client's connection on virtual time, and the number of pings that its peer
// has received. The peer answers them only if answers is true.
func silentPeer(t *testing.T, cfg Config, answers bool) (c *Conn, pings *atomic.Int32) {
	l := &harness{t, memnet.New(10 << 10)}
	c, r := l.rawPair(cfg)
	_ = r.nc.SetDeadline(time.Time{})
	pings = new(atomic.Int32)
	go func() {
		for {
			b, err := r.frames.next()
			if err != nil {
				return
			}
			if b[1] == 8 {
				pings.Add(1)
				if answers {
					_, _ = r.nc.Write([]byte("\x00\x00\x00\x03\x92\x09\x00"))
				}
			}
		}
	}()
	return c, pings
}

// TestKeepaliveTimeout checks that a peer that does not answer a ping is disconnected, and that
// its calls are ambiguous.
func TestKeepaliveTimeout(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		c, pings := silentPeer(t, Config{}, false)
		start := time.Now()
		ended := goCall(context.Background(), c, &Request{Method: "m"})
		is(t, "call", (<-ended).err, ErrKeepalive, false)
		same(t, "cause", c.Err(), ErrKeepalive)
		took, limit := time.Since(start), defaultKeepalive+defaultKeepaliveTimeout+2*defaultKeepalive/ticksPerKeepalive
		if took < defaultKeepalive+defaultKeepaliveTimeout || took > limit {
			t.Errorf("given up after %v, want between %v and %v", took, defaultKeepalive+defaultKeepaliveTimeout, limit)
		}
		same(t, "pings", pings.Load(), 1)
		counts(t, c.ep, keepaliveTimeouts, 1)
		c.ep.Close()
	})
}

// TestKeepaliveWithResponsivePeer checks that a peer that answers keeps its connection, whatever
// the two times are.
func TestKeepaliveWithResponsivePeer(t *testing.T) {
	for _, limits := range []Limits{
		{IdleTimeout: -1},
		{IdleTimeout: -1, Keepalive: time.Second, KeepaliveTimeout: time.Hour},
		{IdleTimeout: -1, Keepalive: time.Second, KeepaliveTimeout: time.Millisecond},
	} {
		simtime.Test(t, func(t *testing.T) {
			c, pings := silentPeer(t, Config{Limits: limits}, true)
			time.Sleep(time.Hour)
			same(t, "end", c.Err(), nil)
			every := max(c.ep.cfg.Keepalive, time.Second)
			if limit, least := int32(time.Hour/every), int32(time.Hour/every)*2/3; pings.Load() > limit || pings.Load() < least {
				t.Errorf("%d pings in an hour, want %d to %d", pings.Load(), least, limit)
			}
			same(t, "connections given up", c.ep.stats.get(keepaliveTimeouts), 0)
			c.ep.Close()
		})
	}
}

// TestIdleTimeout checks that an idle connection between two endpoints closes after
// IdleTimeout. The next call must dial again.
func TestIdleTimeout(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		l := &harness{t, memnet.New(10 << 10)}
		h := l.host(Config{Name: "b", Handler: echo{}})
		a := l.endpoint(Config{Name: "a"})
		p := a.Peer("b", h.addr)
		c, err := p.Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		call(t, c, "echo", nil)
		start := time.Now()
		<-c.Closed()
		took := time.Since(start)
		if least, limit := defaultIdleTimeout-defaultKeepalive, defaultIdleTimeout+defaultKeepalive; took < least || took > limit {
			t.Errorf("ended after %v, want %v to %v", took, least, limit)
		}
		is(t, "cause", c.Err(), connerr.ErrIdle, false)
		if n := h.stats.get(connsIdled) + a.stats.get(connsIdled); n != 1 && n != 2 {
			t.Errorf("%d connections were found idle", n)
		}
		same(t, "given up", h.stats.get(keepaliveTimeouts)+a.stats.get(keepaliveTimeouts), 0)
		_, err = c.Call(t.Context(), &Request{Method: "echo"})
		same(t, "unsent on the old connection", IsUnsent(err), true)
		again, err := p.Conn(t.Context())
		if err != nil || again == c {
			t.Fatalf("no new connection: %v", err)
		}
		call(t, again, "echo", nil)
		same(t, "protocol errors", h.stats.get(protocolErrors)+a.stats.get(protocolErrors), 0)
		l.closeAll(h, a)
	})
}

// closeAll closes everything that must stop inside a synctest bubble.
func (l *harness) closeAll(h *host, eps ...*Endpoint) {
	for _, ep := range eps {
		ep.Close()
	}
	h.Close()
	_ = h.port.Close()
}

// TestActiveConnectionIsNotIdle checks that a connection is not idle if it has occasional calls,
// one long call, an open stream, or one-way calls.
func TestActiveConnectionIsNotIdle(t *testing.T) {
	for name, use := range map[string]func(t *testing.T, c *Conn){
		"calls now and then": func(t *testing.T, c *Conn) {
			for range 20 {
				pass(defaultIdleTimeout / 3)
				if r, err := c.Call(t.Context(), &Request{Method: "unary"}); err == nil {
					r.Release()
				}
			}
		},
		"one-way calls now and then": func(_ *testing.T, c *Conn) {
			for range 20 {
				pass(defaultIdleTimeout / 3)
				_ = c.Notify(&Request{Method: "unary"})
			}
		},
		"a stream that says nothing": func(t *testing.T, c *Conn) {
			s := (&harness{TB: t}).stream(c, "echo", nil)
			pass(5 * defaultIdleTimeout)
			s.Close()
			pass(defaultIdleTimeout / 2) // the idle time starts when the call completes
		},
		"calls of the other side": func(t *testing.T, c *Conn) {
			for range 20 {
				pass(defaultIdleTimeout / 3)
				for _, far := range c.ep.cfg.Handler.(*hostOf).openConns() {
					if r, err := far.Call(t.Context(), &Request{Method: "unary"}); err == nil {
						r.Release()
					}
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtime.Test(t, func(t *testing.T) {
				l := &harness{t, memnet.New(10 << 10)}
				h := l.host(Config{Name: "b", Handler: streamKinds()})
				c := l.dial(l.endpoint(Config{Name: "a", Handler: &hostOf{echo{}, h}}), h)
				use(t, c)
				same(t, "end", c.Err(), nil)
				l.closeAll(h, c.ep)
			})
		})
	}
}

// hostOf is a handler that knows the other side's host.
type hostOf struct {
	echo
	*host
}

func (h *hostOf) ServeCall(in *Incoming) { h.echo.ServeCall(in) }

// TestCallRacesWithIdleTimeout checks that closing an idle connection loses no call. A call that
// crosses the goaway must be unsent, and one made just before must be served.
func TestCallRacesWithIdleTimeout(t *testing.T) {
	l := &harness{t, memnet.New(10 << 10)}
	for range 200 {
		h := l.host(Config{Name: "b", Handler: echo{}})
		c := l.dial(l.endpoint(Config{Name: "a", Handler: echo{}}), h)
		far := h.far(t)
		call(t, c, "echo", nil)
		calls := []<-chan answer{
			goCall(context.Background(), c, &Request{Method: "echo"}),
			goCall(context.Background(), far, &Request{Method: "echo"}),
		}
		now := far.ep.tick.Load() + int64(defaultIdleTimeout/defaultKeepalive+1)*ticksPerKeepalive
		far.upkeep.run(now)
		for _, ch := range calls {
			if err := receive(t, "answer", ch).err; err != nil && !IsUnsent(err) {
				t.Fatalf("call across the end: %v", err)
			}
		}
		c.Close()
		h.Close()
	}
}

// TestIdleConnectionsReleaseBuffers checks that idle connections keep no buffers, not even after a
// long call. They must still work afterwards, with and without TLS.
func TestIdleConnectionsReleaseBuffers(t *testing.T) {
	overAllVirtual(t, func(l *harness) {
		l.bulk()
		limits := Limits{Keepalive: 40 * time.Millisecond, KeepaliveTimeout: waitTimeout, IdleTimeout: -1}
		h := l.host(Config{Name: "b", Handler: echo{}, Limits: limits})
		c := l.dial(l.endpoint(Config{Name: "a", Limits: limits}), h)
		far := h.far(l)
		for range 3 {
			call(l, c, "echo", make([]byte, 200_000))
			for _, side := range []*Conn{c, far} {
				testkit.Eventually(l, waitTimeout, "small buffers", func() bool {
					side.out.mu.Lock()
					defer side.out.mu.Unlock()
					return side.upkeep.readBuffer.Load() <= minReadBuffer && cap(side.out.buf)+cap(side.out.spare) <= minReadBuffer
				})
			}
		}
		same(l, "end", c.Err(), nil)
	})
}

// pass lets virtual time pass. It may be called only inside synctest.Test.
func pass(d time.Duration) { <-time.After(d) }
