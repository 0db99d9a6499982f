package mux

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/wire"
)

// Status codes that the transport itself uses in replies. They are a subset of those of package
// rpc, with the same numbers.
const (
	CodeOK                = 0
	codeCanceled          = 1
	codeDeadlineExceeded  = 4
	codeResourceExhausted = 8
	codeUnimplemented     = 12
	codeInternal          = 13
	codeUnavailable       = 14
)

// Conn is one connection to one peer, for calls and streams in both directions. It connects its parts, and closes them
// together (close.go). Each part states its own invariant.
//
// Invariant: fail runs once. Afterwards nothing is written, and each pending call has been
// completed exactly once.
type Conn struct {
	ep      *Endpoint
	nc      net.Conn
	peer    Identity
	id      uint64    // see wire.Hello.Conn
	dialled bool      // by this side
	expires time.Time // expiry of the peer's certificate; zero for outbound and plaintext connections
	peerLimits

	carrier      *Conn                // the connection that relays this one, or nil
	tunnels      atomic.Int64         // counts the connections that this one relays for a non-member
	handle       atomic.Pointer[Peer] // the Peer whose calls this connection carries, or nil
	value        atomic.Value         // owned by the Handler; see Incoming.ConnValue
	limiterEntry *connlimit.Entry     // entry in Endpoint.inbound; nil for an outbound connection

	out      writer
	flow     outflow
	pool     windowPool // for the receive windows of the streams
	caller   caller
	server   server
	lease    Lease
	liveness liveness
	reader   reader
	upkeep   upkeep

	closeState
}

// newConn returns a connection whose handshake is complete. h is the peer's hello, and dialled is
// true for an outbound connection.
func newConn(ep *Endpoint, nc net.Conn, h *wire.Hello, dialled bool) *Conn {
	c := &Conn{
		ep: ep, nc: nc,
		peer:       identityOf(nc, h),
		id:         h.Conn,
		dialled:    dialled,
		peerLimits: negotiateLimits(h, &ep.cfg),
		carrier:    carrierOf(nc),
		closeState: closeState{closed: make(chan struct{}), gotGoAway: make(chan struct{}), peerLeaving: make(chan struct{})},
	}
	if !dialled {
		c.expires = CertificateExpiry(nc)
	}
	// initIO and initCalls each need about 1 KiB of stack. If either body were in newConn, the frames would add up, and
	// the stack of an accepted connection would grow from 4 to 8 KiB.
	c.initIO(h)
	c.initCalls()
	return c
}

// initIO connects the parts that read and write frames. h is the peer's hello.
func (c *Conn) initIO(h *wire.Hello) {
	ep, nc, cfg := c.ep, c.nc, &c.ep.cfg
	c.out.init(writerConfig{
		nc: nc, stats: &ep.stats, timeout: cfg.WriteTimeout, limit: cfg.MaxQueued,
		reading: &c.reader.hasMoreFrames, closed: c.closed, goroutines: &c.goroutines, onError: c.ioFailed,
	})
	c.flow = outflow{
		out: &c.out, limits: &c.peerLimits, stats: &ep.stats, closed: c.closed,
		stallTimeout: cfg.StallTimeout, credit: windowSize(h.ConnWindow),
	}
	c.pool.init(int64(cfg.MaxUnread), int64(cfg.Window))
	c.liveness = liveness{after: cfg.Liveness.After, start: ep.start, remotes: &ep.remotes, stats: &ep.stats, out: &c.out}
	c.reader = reader{
		conn:   c,
		frames: frameReader{r: nc, limit: wire.MaxFrame, onPartial: c.liveness.noteProgress},
		flow:   inflow{window: int64(cfg.ConnWindow), credit: int64(cfg.ConnWindow)},
	}
	c.upkeep = upkeep{conn: c}
}

// initCalls connects the parts for the calls of both directions.
func (c *Conn) initCalls() {
	ep := c.ep
	helloAt := int64(time.Since(ep.start)) // A listener sends its hello only after this.
	c.caller = caller{
		maxReply: ep.cfg.MaxBody, yield: ep.cfg.Liveness.Yield, stats: &ep.stats,
		limits: &c.peerLimits, state: &c.closeState, out: &c.out, flow: &c.flow, liveness: &c.liveness,
		onCallEnded: c.closeIfDrained, onPingTimeout: c.failOver,
		calls: outCalls{start: ep.start, helloAt: helloAt, onSweep: c.caller.sweep},
	}
	if after := ep.cfg.Liveness.After; after > 0 {
		c.caller.calls.probe = livenessProbe{
			timeouts: c.liveness.timeouts, minAfter: int64(after), lastRead: &c.liveness.lastRead,
			pingedAt: helloAt, // The handshake was a measurement.
		}
	}
	c.server = server{
		dispatcher: &ep.dispatcher, ownLimits: &ep.cfg.Limits, load: &ep.load, pools: &ep.pools,
		leased: &ep.leased, drops: &ep.drops, stats: &ep.stats, tick: &ep.tick,
		limits: &c.peerLimits, state: &c.closeState, out: &c.out, flow: &c.flow,
		onCallEnded: c.closeIfDrained,
		calls:       inCalls{idleCh: make(chan struct{})},
	}
	c.lease = Lease{
		leased: &ep.leased, stats: &ep.stats,
		state: &c.closeState, out: &c.out, liveness: &c.liveness, clock: peerClock{local: helloAt},
	}
	if c.dialled {
		c.caller.calls.odd = 1
	} else {
		c.server.calls.odd = 1
	}
}

// begin starts the connection's background work. It counts the reader in c.goroutines, so run must follow.
func (c *Conn) begin() {
	c.upkeep.begin(c.ep.tick.Load())
	c.goroutines.Add(1)
	if c.carrier != nil {
		c.goroutines.Go(c.retireWithCarrier)
	}
	c.out.start()
}

// run reads frames until the connection closes. It uses the caller's goroutine, because each extra
// goroutine costs an idle connection several KiB. For the same reason, run's callers keep their stack frames small: the
// runtime shrinks a stack of 8 KiB only if the waiting reader uses less than about 1,200 bytes.
func (c *Conn) run() {
	defer c.dropUnwritten()
	defer c.goroutines.Wait()
	c.applySecrets()
	c.reader.run()
}

func (c *Conn) Peer() Identity { return c.peer }

func (c *Conn) MaxBody() int { return c.maxBody }

func (c *Conn) RemoteAddr() net.Addr { return c.nc.RemoteAddr() }

// usable reports whether the connection is open, has seen no goaway, and is not unresponsive.
func (c *Conn) usable() bool { return !c.isClosed() && !c.goaway.Load() && !c.liveness.unresponsive() }

// isIdle reports whether no call is in flight in either direction.
func (c *Conn) isIdle() bool { return c.caller.calls.count() == 0 && c.server.calls.empty() }
