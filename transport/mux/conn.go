package mux

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/transport/connlimit"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/internal/parts"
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

// Conn is one connection to one peer, for calls and streams in both directions.
//
// Invariant: fail runs once. Afterwards nothing is written, and each pending call has been
// completed exactly once.
type Conn struct {
	ep     *Endpoint
	nc     net.Conn
	peer   Identity
	remote *remote // set by Endpoint.add

	id      uint64               // see wire.Hello.Conn
	carrier *Conn                // of its tunnel; nil unless it is relayed
	tunnels atomic.Int64         // that it carries for a non-member
	handle  atomic.Pointer[Peer] // whose calls it carries; nil if it has none
	peerLimits
	value        atomic.Value     // owned by the Handler; see Incoming.ConnValue
	limiterEntry *connlimit.Entry // entry in Endpoint.inbound; nil for an outbound connection

	expires time.Time // expiry of the peer's certificate; zero for outbound and plaintext connections

	out      writer
	flow     outflow // protected by out.mu
	in       inflow
	pool     windowPool // for the receive windows of the streams
	outCalls outCalls

	inCalls inCalls
	pings   pings
	lease   heldLease
	reader  readerState

	incomplete atomic.Int64 // declared bytes of multi-part requests being received or served

	busy     atomic.Bool  // the reader has more frames to dispatch
	goaway   atomic.Bool  // no new calls are sent, because one side has sent a goaway
	activity connActivity // used by maintain

	closeState
}

// closeState records how a connection closes: the peer's goaway, if any, and then fail.
type closeState struct {
	peerGoAway  atomic.Pointer[connerr.RefusedError] // the peer's goaway; nil: none has arrived
	peerRetired chan struct{}                        // closed when peerGoAway is set
	failOnce    sync.Once
	cause       error         // set before closed is closed
	closed      chan struct{} // closed by fail
	failed      atomic.Bool   // says the same, and is cheaper to read
	loops       sync.WaitGroup
}

// peerLimits are the limits negotiated in the handshake.
type peerLimits struct {
	maxBody   int   // the smaller of the two sides' MaxBody
	maxCalls  int   // the smaller of the two sides' MaxCalls
	window    int64 // the peer's Window: initial credit for a multi-part body to the peer
	ownWindow int64 // this side's Window: initial credit for a multi-part body from the peer
	maxPart   int   // largest body of a data frame that the windows allow
}

// readerState is accessed only by the connection's reader goroutine.
type readerState struct {
	inBatch    bool          // frames of one read are being dispatched
	inline     bool          // the batch included inline calls
	used       bool          // the batch included frames of calls or streams
	worker     bool          // the last call went to a worker
	now        time.Time     // when the batch was read
	lastRead   int64         // cached value of activity.lastRead
	sampledAt  time.Duration // when a pong last gave a round-trip sample, since the endpoint's start
	signaledAt time.Duration // when noteProgress last sent a frame, likewise
	head       wire.Header
	next       *Incoming // left over from the last inline call, for reuse
}

// newConn returns a connection whose handshake is complete. h is the peer's hello, and dialled is
// true for an outbound connection.
func newConn(ep *Endpoint, nc net.Conn, h *wire.Hello, dialled bool) *Conn {
	cfg := &ep.cfg
	c := &Conn{
		ep: ep, nc: nc,
		peer:       identityOf(nc, h),
		peerLimits: negotiateLimits(h, cfg),
		closeState: closeState{closed: make(chan struct{}), peerRetired: make(chan struct{})},
		id:         h.Conn,
		carrier:    carrierOf(nc),
	}
	if c.activity.dialled = dialled; !dialled {
		c.expires = CertificateExpiry(nc)
	}
	c.out.reading = &c.busy
	c.out.init(nc, &ep.buffers, cfg.WriteTimeout, cfg.MaxQueued, &c.loops, c.ioFailed)
	c.flow.credit = windowSize(h.ConnWindow)
	c.in = inflow{window: int64(cfg.ConnWindow), credit: int64(cfg.ConnWindow)}
	c.pool.init(int64(cfg.MaxUnread), int64(cfg.Window))
	c.outCalls.onSweep = c.sweepCalls
	c.outCalls.start = ep.start
	c.outCalls.origin = int64(time.Since(ep.start))
	c.lease.clock.local = c.outCalls.origin // A listener sends its hello only after this.
	if cfg.Liveness.After > 0 {
		c.outCalls.probe = livenessProbe{timeouts: c.timeouts, minAfter: int64(ep.cfg.Liveness.After), lastRead: &c.activity.lastRead}
		c.outCalls.probe.pingedAt = c.outCalls.origin // The handshake was a measurement.
	}
	if dialled {
		c.outCalls.odd = 1
	} else {
		c.inCalls.odd = 1
	}
	c.inCalls.idleCh = make(chan struct{})
	return c
}

func negotiateLimits(h *wire.Hello, cfg *Config) peerLimits {
	l := peerLimits{
		maxBody: cfg.MaxBody, maxCalls: cfg.MaxCalls,
		window: windowSize(h.Window), ownWindow: int64(cfg.Window),
	}
	if h.MaxBody > 0 && h.MaxBody < uint64(l.maxBody) {
		l.maxBody = int(h.MaxBody)
	}
	if h.MaxCalls > 0 && h.MaxCalls < uint64(l.maxCalls) {
		l.maxCalls = int(h.MaxCalls)
	}
	l.maxPart = parts.Largest(l.window, windowSize(h.ConnWindow))
	return l
}

// windowSize converts a window in a hello to bytes. 0 means the protocol's default.
func windowSize(n uint64) int64 {
	return int64(min(cmp.Or(n, wire.DefaultWindow), maxCredit))
}

// begin adds the reader, which run starts, to c.loops, and starts the flusher if data is queued.
func (c *Conn) begin() {
	c.loops.Add(1)
	if c.carrier != nil {
		c.loops.Go(c.retireWithCarrier)
	}
	c.out.mu.Lock()
	if len(c.out.buf) > 0 {
		c.out.startFlusherLocked()
	}
	c.out.mu.Unlock()
}

// run reads frames until the connection closes. It uses the caller's goroutine, because each extra
// goroutine costs an idle connection several KiB.
func (c *Conn) run() {
	defer c.dropUnwritten()
	defer c.loops.Wait()
	c.read(&frameReader{r: c.nc, limit: wire.MaxFrame, onPartial: c.noteProgress})
}

// read runs the read loop until the connection closes. If an inline handler calls runtime.Goexit, a
// new goroutine resumes at the next frame.
func (c *Conn) read(f *frameReader) {
	ended := false
	defer func() {
		if !ended {
			go c.read(f)
			return
		}
		c.loops.Done()
	}()
	c.ioFailed(c.readLoop(f))
	ended = true
}

func (c *Conn) Peer() Identity { return c.peer }

func (c *Conn) MaxBody() int { return c.maxBody }

func (c *Conn) RemoteAddr() net.Addr { return c.nc.RemoteAddr() }

// usable reports whether the connection is open, has seen no goaway, and is not unresponsive.
func (c *Conn) usable() bool { return !c.isClosed() && !c.goaway.Load() && !c.unresponsive() }

func (c *Conn) isClosed() bool { return c.failed.Load() }

func (c *Conn) Close() { c.fail(ErrClosed) }

// fail closes the connection with err as the cause. Only the first call has an effect.
func (c *Conn) fail(err error) {
	c.failOnce.Do(func() {
		c.cause = err
		written := c.out.close(ErrClosed)
		c.failed.Store(true)
		close(c.closed)
		if c.goaway.Load() {
			_ = c.nc.Close()
		} else {
			c.ep.closeAbruptly(c.nc)
		}
		for _, r := range c.outCalls.closeAll() {
			r.finish(&CallError{Unsent: r.end > written, Err: c.closeError()})
		}
		for _, in := range c.inCalls.closeAll(c.closeError()) {
			c.abandon(in)
		}
		c.ep.remove(c)
	})
}

// ioFailed closes the connection after an I/O error or EOF. The reason in the peer's goaway, or
// else the one passed to retire, is more informative and replaces err.
func (c *Conn) ioFailed(err error) {
	if refused := c.peerGoAway.Load(); refused != nil {
		err = refused
	} else if why := c.activity.retireErr.Load(); why != nil {
		err = *why
	} else if notify := c.ep.cfg.OnOrderlyClose; notify != nil && c.isOrderlyClose(err) {
		notify(c.peer)
	}
	c.fail(err)
}

// closeError returns the error for calls on the closed connection. It wraps ErrClosed and the
// cause.
func (c *Conn) closeError() error {
	if c.cause == ErrClosed {
		return ErrClosed
	}
	return fmt.Errorf("%w: %w", ErrClosed, c.cause)
}

// protocolError counts and logs a protocol violation, reports it to the peer in a goaway, and
// closes the connection.
func (c *Conn) protocolError(err error) {
	switch err {
	case connerr.ErrFrameTooLarge:
		c.ep.stats.add(framesTooLarge, 1)
	case connerr.ErrWindowOverflow:
		c.ep.stats.add(windowOverflows, 1)
	case connerr.ErrPingFlood:
	default:
		if !errors.Is(err, connerr.ErrProtocol) {
			err = errors.Join(connerr.ErrProtocol, err)
		}
	}
	c.ep.stats.add(protocolErrors, 1)
	c.ep.log.Warn().Err(err).Str("peer", c.peer.Name).Stringer("remote", c.RemoteAddr()).
		Msg("closing connection: protocol violation")
	c.sendGoAway(err)
	c.out.drain()
	c.fail(err)
}

// sendGoAway stops admitting calls and sends the peer the reason and the ID of the last admitted
// call. The frame is queued even if the write queue is full. This side sends no calls afterwards,
// because the peer may close the connection as soon as it has none in flight.
//
// Both steps happen under out.mu. Otherwise closeIfDrained could close the connection in between,
// and the peer would not learn which of its calls were dropped.
func (c *Conn) sendGoAway(reason error) {
	c.goaway.Store(true)
	c.out.mu.Lock()
	last := c.inCalls.stop()
	c.controlLocked(byFlusher, func(buf []byte) []byte {
		buf = wire.AppendGoAway(buf, last, connerr.Code(reason))
		return append(buf, reason.Error()...)
	})
}

// drain sends a goaway, so that no new calls start, and waits until the peer closes the connection
// after the in-flight calls. If ctx is done first, drain aborts them and closes it itself.
func (c *Conn) drain(ctx context.Context) {
	c.abortIf(ErrStopped, func(r *Reply) bool { return r.failover == resumableStream }) // They may never end by themselves.
	c.sendGoAway(connerr.ErrShutdown)
	stop := context.AfterFunc(ctx, func() { c.abort(ErrStopped) })
	defer stop()
	select {
	case <-c.inCalls.idleCh:
		c.out.drain()
		c.finishSending()
		c.awaitPeerClose()
	case <-c.closed:
	}
}

// awaitPeerClose waits until the peer has all replies, and closes the connection. Closing first could cause a TCP reset
// that discards replies in transit. But behind a cut link the peer never closes, so it gives up on a connection that is
// silent although little is in transit.
func (c *Conn) awaitPeerClose() {
	const (
		silence     = 2 * time.Second
		littleBytes = 4 << 10
	)
	for {
		heard := c.LastActivity()
		select {
		case <-c.closed:
			return
		case <-time.After(silence):
		}
		mayBeReading := c.LastActivity() != heard || c.out.unanswered.Load() > littleBytes && !c.unresponsive()
		if !mayBeReading && c.isIdle() {
			c.fail(ErrUnresponsive)
		}
	}
}

const abortFlushTimeout = 50 * time.Millisecond

// abort closes the connection once the write queue is flushed, or after abortFlushTimeout. The
// caller has already queued a goaway with the reason.
func (c *Conn) abort(why error) {
	timer := time.AfterFunc(abortFlushTimeout, func() { c.fail(why) })
	defer timer.Stop()
	c.out.drain()
	c.fail(why)
}

func (c *Conn) finishSending() {
	if half, ok := c.nc.(interface{ CloseWrite() error }); ok && c.outCalls.count() == 0 {
		_ = half.CloseWrite()
	}
}

// handleGoAway fails the pending calls with IDs above last as unsent, because the peer never
// executed them. It closes the connection if no call remains in flight.
func (c *Conn) handleGoAway(last uint64, err *connerr.RefusedError) {
	if c.peerGoAway.Swap(err) == nil {
		close(c.peerRetired)
	}
	c.goaway.Store(true)
	c.ep.log.Debug().Err(err).Str("peer", c.peer.Name).Msg("received goaway")
	for _, r := range c.outCalls.takeIf(func(r *Reply) bool { return r.id > last }) {
		r.finish(unsent(err))
	}
	c.closeIfDrained()
}

// closeIfDrained flushes and closes the connection if the peer sent a goaway and no call is left.
func (c *Conn) closeIfDrained() {
	if c.peerGoAway.Load() != nil && c.outCalls.count() == 0 && c.inCalls.empty() {
		c.out.closeWhenFlushed()
	}
}
