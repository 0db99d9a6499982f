package mesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// Status codes that the transport itself uses in replies. They are a subset of those of package
// rpc, with the same numbers.
const (
	CodeOK                = 0
	CodeCanceled          = 1
	CodeDeadlineExceeded  = 4
	CodeResourceExhausted = 8
	CodeInternal          = 13
	CodeUnavailable       = 14
)

// Identity is the identity of a peer, from its hello and, with TLS, from its certificate.
//
// Invariant: a Verified peer holds the key of a certificate that bears Name or, if Name is empty,
// Subject. The certificate was valid during the handshake. When it expires, a connection that the
// peer has opened is ended too, unless Config.Vouched keeps it.
type Identity struct {
	Name     string // empty: a client, not a member
	Cluster  string
	Boot     uint64 // distinguishes successive processes with the same name
	Subject  string // Name or, for a client, the name in its certificate; empty: none
	Role     string // in its certificate, as certs.Role returns it
	Verified bool   // by TLS
}

// Conn is one connection to one peer, for calls and streams in both directions.
//
// Invariant: fail runs once. Nothing is written afterwards, and each waiting call has been finished
// exactly once.
type Conn struct {
	ep   *Endpoint
	nc   net.Conn
	peer Identity
	peerLimits
	value atomic.Value // owned by the Handler; see Incoming.ConnValue
	place *Stranger    // its place among inbound connections; nil: this side has dialled

	expires time.Time // when the peer's certificate expires; zero: the connection does not depend on that

	out      writer
	flow     outflow // protected by out.mu
	in       inflow
	pool     windowPool // for the receive windows of the streams
	outCalls outCalls

	inCalls inCalls
	pings   pings
	reader  readerState

	incomplete atomic.Int64 // bytes declared by the peer's requests whose bodies are arriving

	busy   atomic.Bool  // the reader has more frames to dispatch
	goaway atomic.Bool  // no new calls are sent, because one side has sent a goaway
	life   connActivity // for maintain

	connEnd
}

// connEnd is how a connection ends: first by a goaway, if the peer announces it, and then by fail.
type connEnd struct {
	parting  atomic.Pointer[RefusedError] // the peer's goaway; nil: none has arrived
	failOnce sync.Once
	cause    error         // why the connection ended; set before closed is closed
	closed   chan struct{} // closed by fail
	loops    sync.WaitGroup
}

// peerLimits are the limits that result from the two hellos.
type peerLimits struct {
	maxBody   int   // largest body that the peer accepts, in bytes
	maxCalls  int   // most calls in flight that the peer accepts
	window    int64 // bytes that this side may send on a new stream
	ownWindow int64 // bytes that the peer may send on a new stream
	part      int   // largest body of a data frame that the windows allow
}

// readerState is used only by the reader.
type readerState struct {
	inBatch bool      // frames of one read are being dispatched
	inline  bool      // some of them were calls served inline
	used    bool      // some of them were for calls or streams
	worker  bool      // the last call went to a worker
	now     time.Time // when that read returned
	heard   int64     // latest value of life.heardAt
	head    wire.Header
	next    *Incoming // for the next call, if the last one was served inline
}

// newConn returns a connection whose handshake is complete. dialled reports whether this side has
// opened it.
func newConn(ep *Endpoint, nc net.Conn, h *wire.Hello, dialled bool) *Conn {
	cfg := &ep.cfg
	c := &Conn{
		ep: ep, nc: nc,
		peer:       identityOf(nc, h),
		peerLimits: limitsOf(h, cfg),
		connEnd:    connEnd{closed: make(chan struct{})},
	}
	if c.life.dialled = dialled; !dialled {
		c.expires = CertificateEnd(nc)
	}
	c.out.reading = &c.busy
	c.out.init(nc, &ep.buffers, cfg.WriteTimeout, cfg.MaxQueued, &c.loops, c.lost)
	c.flow.credit = credit(h.ConnWindow)
	c.in = inflow{window: int64(cfg.ConnWindow), left: int64(cfg.ConnWindow)}
	c.pool.init(int64(cfg.MaxUnread), int64(cfg.Window))
	c.outCalls.sweepf, c.outCalls.start = c.sweepCalls, ep.start
	c.outCalls.probe = livenessProbe{after: int64(cfg.Liveness.After), heard: &c.life.heardAt}
	if dialled {
		c.outCalls.odd = 1
	} else {
		c.inCalls.odd = 1
	}
	c.inCalls.init()
	return c
}

// limitsOf returns the limits for a connection with the sender of h.
func limitsOf(h *wire.Hello, cfg *Config) peerLimits {
	l := peerLimits{
		maxBody: cfg.MaxBody, maxCalls: cfg.MaxCalls,
		window: credit(h.Window), ownWindow: int64(cfg.Window),
	}
	if h.MaxBody > 0 && h.MaxBody < uint64(l.maxBody) {
		l.maxBody = int(h.MaxBody)
	}
	if h.MaxCalls > 0 && h.MaxCalls < uint64(l.maxCalls) {
		l.maxCalls = int(h.MaxCalls)
	}
	l.part = largestPart(l.window, credit(h.ConnWindow))
	return l
}

// credit returns the window that a hello declares. 0 stands for the protocol's default.
func credit(n uint64) int64 {
	if n == 0 {
		n = wire.DefaultWindow
	}
	return int64(min(n, maxCredit))
}

// begin counts the reader, which run starts, and starts the flusher if there is something to write.
func (c *Conn) begin() {
	c.loops.Add(1)
	c.out.mu.Lock()
	if len(c.out.buf) > 0 {
		c.out.pokeLocked()
	}
	c.out.mu.Unlock()
}

// run reads what comes on the connection until that has ended. It does so on the goroutine of the
// caller, because each goroutine costs an idle connection several KiB.
func (c *Conn) run() {
	defer c.dropUnwritten()
	defer c.loops.Wait()
	c.read(&frameReader{r: c.nc, limit: wire.MaxFrame})
}

// read runs the connection's reader until the connection ends. An inline handler may end the
// reader's goroutine (runtime.Goexit). Another goroutine then continues after the frame of that
// call.
func (c *Conn) read(f *frameReader) {
	ended := false
	defer func() {
		if !ended {
			go c.read(f)
			return
		}
		c.loops.Done()
	}()
	c.lost(c.readLoop(f))
	ended = true
}

// Peer returns the identity of the peer.
func (c *Conn) Peer() Identity { return c.peer }

// MaxBody returns the maximum length, in bytes, of a request on the connection and of a message of
// a stream.
func (c *Conn) MaxBody() int { return c.maxBody }

// RemoteAddr returns the address of the peer.
func (c *Conn) RemoteAddr() net.Addr { return c.nc.RemoteAddr() }

// Closed returns a channel that is closed when the connection has ended. Err then returns the
// reason.
func (c *Conn) Closed() <-chan struct{} { return c.closed }

// Err returns why the connection ended, or nil while it is open.
func (c *Conn) Err() error {
	select {
	case <-c.closed:
		return c.cause
	default:
		return nil
	}
}

// usable reports whether new calls can be sent.
func (c *Conn) usable() bool {
	select {
	case <-c.closed:
		return false
	default:
		return !c.goaway.Load() && !c.unresponsive()
	}
}

// Close ends the connection at once. Waiting calls fail as unsent or ambiguous. The contexts of
// calls being served end.
func (c *Conn) Close() { c.fail(ErrClosed) }

// fail ends the connection for the given reason. Only the first reason counts.
func (c *Conn) fail(err error) {
	c.failOnce.Do(func() {
		c.cause = err
		handed := c.out.close(ErrClosed)
		close(c.closed)
		_ = c.nc.Close()
		for _, r := range c.outCalls.closeAll() {
			r.finish(&CallError{Unsent: r.end > handed, Err: c.reason()})
		}
		for _, in := range c.inCalls.closeAll(c.reason()) {
			c.abandon(in)
		}
		c.ep.forget(c)
	})
}

// lost ends the connection after its stream has broken or ended. The reason given in a goaway says
// more than how the stream ended, so it takes precedence.
func (c *Conn) lost(err error) {
	if said := c.parting.Load(); said != nil {
		err = said
	} else if why := c.life.why.Load(); why != nil {
		err = *why
	}
	c.fail(err)
}

// reason returns cause as an error for callers, which wraps ErrClosed.
func (c *Conn) reason() error {
	if c.cause == ErrClosed {
		return ErrClosed
	}
	return fmt.Errorf("%w: %w", ErrClosed, c.cause)
}

// protocolError ends the connection because the peer violated the protocol. It counts and logs the
// violation, and reports it to the peer.
func (c *Conn) protocolError(err error) {
	switch err {
	case ErrFrameTooLarge:
		c.ep.stats.add(FramesTooLarge, 1)
	case ErrWindowOverflow:
		c.ep.stats.add(WindowOverflows, 1)
	case ErrPingFlood:
	default:
		if !errors.Is(err, ErrProtocol) {
			err = errors.Join(ErrProtocol, err)
		}
	}
	c.ep.stats.add(ProtocolErrors, 1)
	c.ep.log.Warn().Err(err).Str("peer", c.peer.Name).Stringer("remote", c.RemoteAddr()).
		Msg("connection ended: the peer broke the protocol")
	c.sendGoAway(err)
	c.out.drain()
	c.fail(err)
}

// sendGoAway tells the peer which of its calls was the last one accepted, and the reason. The
// goaway is sent even if the queue is full. This side sends no calls after it, because the peer may
// close the connection as soon as it has nothing left to do.
//
// Stopping and queueing are one step under out.mu. Otherwise left could end the connection in
// between, and the peer would not learn which of its calls were dropped.
func (c *Conn) sendGoAway(reason error) {
	c.goaway.Store(true)
	c.out.mu.Lock()
	last := c.inCalls.stop()
	if c.out.err != nil {
		c.out.mu.Unlock()
		return
	}
	c.controlLocked(byFlusher, func(buf []byte) []byte {
		buf = wire.AppendGoAway(buf, last, uint64(reasonOf(reason)))
		return append(buf, reason.Error()...)
	})
}

// drain ends the connection gracefully. No new calls start in either direction, calls in flight
// finish, and queued data is written. If ctx ends first, the rest is cut off.
func (c *Conn) drain(ctx context.Context) {
	c.sendGoAway(ErrShutdown)
	stop := context.AfterFunc(ctx, func() { c.cut(ErrStopped) })
	defer stop()
	select {
	case <-c.inCalls.idle():
		c.out.drain()
		c.finishSending()
		// The peer closes the connection when it has all its answers. If this side closed first,
		// that could reset the stream while replies are still in transit.
		<-c.closed
	case <-c.closed:
	}
}

// lastFlush is how long a connection that is cut may take to write its queue.
const lastFlush = 50 * time.Millisecond

// cut ends a connection without waiting for the peer. An earlier goaway has told the peer why.
func (c *Conn) cut(why error) {
	timer := time.AfterFunc(lastFlush, func() { c.fail(why) })
	defer timer.Stop()
	c.out.drain()
	c.fail(why)
}

// finishSending half-closes the stream if no call waits for a reply and the stream supports it.
func (c *Conn) finishSending() {
	if c.outCalls.count() == 0 {
		closeWrite(c.nc)
	}
}

func closeWrite(nc net.Conn) {
	if half, ok := nc.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
}

// gone handles a goaway. Calls with a number above last were never executed. If nothing is left to
// wait for, the connection ends.
func (c *Conn) gone(last uint64, err *RefusedError) {
	c.parting.Store(err)
	c.goaway.Store(true)
	c.ep.log.Debug().Err(err).Str("peer", c.peer.Name).Msg("peer wants no new calls")
	for _, r := range c.outCalls.takeIf(func(r *Reply) bool { return r.id > last }) {
		r.finish(unsent(err))
	}
	c.left()
}

// left closes the connection if its peer has sent a goaway and no call is in flight any more.
func (c *Conn) left() {
	if c.parting.Load() != nil && c.outCalls.count() == 0 && c.inCalls.empty() {
		c.out.endWhenWritten()
	}
}
