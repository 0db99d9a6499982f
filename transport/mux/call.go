package mux

import (
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// Request is an outbound call. Call, Open and Notify do not retain it, and modify it only if it is Retriable.
type Request struct {
	Method   string
	Meta     wire.Meta
	Body     []byte
	Deadline time.Time // zero: none. Enforced locally, and sent to the peer as a timeout
	// Left is the time until Deadline, if the caller already knows it. It saves a clock read, which
	// costs as much as encoding the header.
	Left time.Duration
	// Into, if not nil, is the buffer for the reply's body. The slice is overwritten and grown as
	// needed. Reply.TakeBody returns it too.
	Into *[]byte
	// AcceptTimeout limits how long Open waits for the peer to accept the stream. If it is 0, only
	// the stream's deadline applies.
	AcceptTimeout time.Duration
	// Failover selects how Call and Open react to an unresponsive peer.
	Failover FailoverPolicy
	// Retriable says that the caller may abandon this attempt and send another; see CallError.Abandoned.
	Retriable bool
}

// Size limits, in bytes, of the bodies that must fit into a single frame.
const (
	MaxOneWay       = wire.MaxInline // the body of a one-way call
	MaxStreamDetail = wire.MaxInline // the body of a stream's final reply
)

func (c *Conn) Call(ctx context.Context, req *Request) (*Reply, error) {
	r := c.ep.getReply(c)
	r.into = req.Into
	err := c.start(ctx, r, req)
	if ended := ctx.Done(); err == nil && ended == nil {
		<-r.done // not in wait, because a deeper stack slows down a blocked call
		err = r.err
	} else if err == nil {
		err = c.wait(ctx, r)
	}
	if err == nil {
		err = r.parse()
	}
	if err != nil {
		err = c.withAbandoned(err, req, r)
		c.ep.putReply(r)
		return nil, err
	}
	return r, nil
}

// start sends the call. After an error, r is no longer in the table of pending calls.
func (c *Conn) start(ctx context.Context, r *Reply, req *Request) error {
	if err := c.checkSize(req); err != nil {
		return err
	}
	if len(req.Body) > wire.MaxInline {
		return c.startInParts(ctx, r, req)
	}
	return c.queueCall(ctx, r, req, asCall)
}

// callShape selects the content of a call's first frame.
type callShape uint8

const (
	asCall   callShape = iota // a call with its whole body
	asHeader                  // a call whose body follows in data frames
	asOpen                    // a stream, with its initial body
)

// append appends the call's first frame, without its length prefix.
func (s callShape) append(dst []byte, id uint64, req *Request, left time.Duration) []byte {
	switch s {
	case asHeader:
		return wire.AppendRequest(dst, wire.KindCall, id, req.Method, &req.Meta, left, uint64(len(req.Body)))
	case asOpen:
		return append(wire.AppendRequest(dst, wire.KindOpen, id, req.Method, &req.Meta, left, 0), req.Body...)
	}
	return append(wire.AppendRequest(dst, wire.KindCall, id, req.Method, &req.Meta, left, 0), req.Body...)
}

// queueCall registers a call and queues its first frame. If it returns an error, the call is
// provably unsent.
func (c *Conn) queueCall(ctx context.Context, r *Reply, req *Request, shape callShape) error {
	left, err := c.timeLeft(req)
	if err != nil {
		return err
	}
	r.deadline = 0
	r.end = notQueued
	r.failover = NoProbe
	if c.outCalls.probe.timeouts != nil {
		r.failover = req.Failover
	}
	if left > 0 && left < forever {
		r.deadline = int64(req.Deadline.Sub(c.outCalls.start))
	}
	c.out.mu.Lock()
	if shape == asCall {
		if err := c.awaitTurnLocked(ctx, req.Deadline, req.Body); err != nil {
			c.out.mu.Unlock()
			return unsent(err)
		}
	}
	err = c.writableLocked()
	var waiting int
	if err == nil {
		waiting, err = c.register(r, req, left)
	}
	if err != nil {
		c.out.turns.wakeNext() // pass the turn to the next large-body sender
		c.out.mu.Unlock()
		return unsent(err)
	}
	c.ep.stats.add(callsSent, 1)
	// A failed write closes the connection, which fails the call.
	if shape == asCall && c.out.directLocked(req.Body) {
		_ = c.checkWrite(c.directCallLocked(r, req, left))
		return nil
	}
	if shape == asCall {
		c.out.makeRoomLocked(len(req.Body) + headerBound(len(req.Method), &req.Meta))
	}
	from := len(c.out.buf)
	buf, at := wire.Begin(c.out.buf)
	c.out.buf = wire.End(shape.append(buf, r.id, req, left), at)
	if r.sending != nil {
		r.sending.id = r.id
		c.addSenderLocked(r.sending)
	}
	if shape != asHeader {
		r.end = c.out.queued + uint64(len(c.out.buf)-from)
	}
	if shape == asOpen {
		c.out.buf = r.stream.in.appendWindow(c.out.buf, r.id)
	}
	_ = c.checkWrite(c.out.commitLocked(from, c.out.modeLocked(waiting-1)))
	return nil
}

// directCallLocked writes a call whose body is too large to be worth copying.
func (c *Conn) directCallLocked(r *Reply, req *Request, left time.Duration) error {
	buf, at := wire.Begin(make([]byte, 0, headerBound(len(req.Method), &req.Meta)))
	buf = wire.AppendRequest(buf, wire.KindCall, r.id, req.Method, &req.Meta, left, 0)
	buf = wire.EndSplit(buf, at, len(req.Body))
	r.end = c.out.queued + uint64(len(buf)+len(req.Body))
	return c.out.writeDirectLocked(buf, req.Body)
}

// startInParts sends a call whose body exceeds one frame: first the header, then the body in
// flow-controlled data frames. The call counts as unsent until the last part is written.
func (c *Conn) startInParts(ctx context.Context, r *Reply, req *Request) error {
	s := c.newSender(0)
	s.end, r.sending = &r.end, s
	if err := c.queueCall(ctx, r, req, asHeader); err != nil {
		return err
	}
	ctx, cancel := withDeadline(ctx, req.Deadline)
	defer cancel()
	_, err := c.sendBody(ctx, s, req.Body)
	c.stopSender(s, ErrStreamEnded)
	if err == nil || err == ErrStreamEnded || err == ErrClosed {
		return nil // sent, answered early or disconnected: wait reports which
	}
	if mine, _ := c.outCalls.take(r.id); mine == nil {
		return nil
	}
	c.cancel(r.id, err)
	c.closeIfDrained()
	return unsent(err) // the peer starts the call only when its body is complete
}

func withDeadline(ctx context.Context, deadline time.Time) (context.Context, context.CancelFunc) {
	if deadline.IsZero() {
		return ctx, func() {}
	}
	return context.WithDeadline(ctx, deadline)
}

// forever is the timeout from which this side no longer enforces a call's deadline. Much longer
// ones would overflow int64 nanoseconds.
const forever = 100 * 365 * 24 * time.Hour

// recheckThreshold is the value of Request.Left below which timeLeft reads the clock.
const recheckThreshold = 10 * time.Millisecond

// timeLeft returns the time until req's deadline, 0 if it has none, or an error if it has passed.
func (c *Conn) timeLeft(req *Request) (time.Duration, error) {
	if req.Deadline.IsZero() {
		return 0, nil
	}
	left := req.Left
	if left < recheckThreshold { // the deadline may have passed in the meantime
		left = time.Until(req.Deadline)
	}
	if left <= 0 {
		return 0, unsent(context.DeadlineExceeded)
	}
	return left, nil
}

// register adds r to the table of pending calls and returns the table's size. left is the time
// until r's deadline, if any. The caller holds the writer's lock, so that IDs increase in wire
// order, which goaway handling relies on.
func (c *Conn) register(r *Reply, req *Request, left time.Duration) (waiting int, err error) {
	c.outCalls.mu.Lock()
	defer c.outCalls.mu.Unlock()
	switch {
	case c.outCalls.closed:
		return 0, ErrClosed
	case c.goaway.Load():
		return 0, connerr.ErrShutdown
	case c.outCalls.n >= c.maxCalls:
		return 0, ErrTooManyCalls
	}
	c.outCalls.addLocked(r, left)
	if req.Retriable {
		req.Meta.StartBy = c.outCalls.grantLocked(c.outCalls.sentAt(r, left))
	}
	return c.outCalls.n, nil
}

// checkWrite closes the connection if err, the result of a synchronous write, is not nil. It
// returns err.
func (c *Conn) checkWrite(err error) error {
	if err != nil {
		c.ioFailed(err)
	}
	return err
}

// callQueueFactor is the multiple of MaxQueued at which calls are rejected and control drops
// frames. Replies block at MaxQueued. Calls get more room, because their callers limit them.
const callQueueFactor = 4

// writableLocked returns an error if nothing can be queued now.
func (c *Conn) writableLocked() error {
	if c.out.err != nil {
		return ErrClosed
	}
	if len(c.out.buf) >= callQueueFactor*c.out.limit {
		c.ep.stats.add(writeQueueFull, 1)
		return ErrWriteQueueFull
	}
	return nil
}

func (c *Conn) checkSize(req *Request) error {
	if !c.fits(len(req.Method), &req.Meta, len(req.Body)) {
		c.ep.stats.add(bodiesTooLarge, 1)
		return unsent(ErrBodyTooLarge)
	}
	return nil
}

// fits reports whether a call or reply with these parts is within the limits of both sides. method
// and body are lengths in bytes. m may be nil.
func (c *Conn) fits(method int, m *wire.Meta, body int) bool {
	return headerBound(method, m) <= wire.MaxHeader && body <= c.maxBody && (m == nil || len(m.User) <= wire.MaxPairs)
}

// headerBound returns an upper bound, in bytes, for a header with these parts. m may be nil.
func headerBound(method int, m *wire.Meta) int {
	const (
		fixed     = 142
		perString = 5
	)
	if m == nil {
		return fixed + method
	}
	n := fixed + method + len(m.Owner) + len(m.Message) + len(m.Key) + len(m.CallerName) + len(m.Session) + len(m.Replaces)
	for _, p := range m.User {
		n += len(p.Key) + len(p.Value) + 2*perString
	}
	return n
}

// wait blocks until the reply arrives or ctx is done.
func (c *Conn) wait(ctx context.Context, r *Reply) error {
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
	}
	if mine, _ := c.outCalls.take(r.id); mine == nil {
		<-r.done // another goroutine has removed the call and is about to complete it
		return r.err
	}
	c.cancel(r.id, ctx.Err())
	c.closeIfDrained()
	return ctx.Err()
}

// cancel queues a cancel frame for call id. why selects its code. The queue's limit does not apply, because leases rely
// on the frame, and each call has at most one.
func (c *Conn) cancel(id uint64, why error) {
	c.ep.stats.add(callsCanceled, 1)
	code := uint64(codeCanceled)
	if errors.Is(why, context.DeadlineExceeded) {
		code = codeDeadlineExceeded
	} else if why == ErrUnresponsive {
		code = codeUnavailable
	}
	c.out.mu.Lock()
	c.controlLocked(byFlusher, func(buf []byte) []byte { return wire.AppendCancel(buf, id, code) })
}

// control queues the frame that build appends, unless the queue is full or the writer is closed.
func (c *Conn) control(build func([]byte) []byte) {
	c.out.mu.Lock()
	if c.writableLocked() != nil {
		c.out.mu.Unlock()
		return
	}
	c.controlLocked(byFlusher, build)
}

// controlLocked queues a control frame, unless the writer is closed, and releases the writer's lock.
func (c *Conn) controlLocked(mode flushMode, build func([]byte) []byte) {
	if c.out.err != nil {
		c.out.mu.Unlock()
		return
	}
	from := len(c.out.buf)
	buf, at := wire.Begin(c.out.buf)
	c.out.buf = wire.End(build(buf), at)
	_ = c.checkWrite(c.out.commitLocked(from, mode))
}

// sweepCalls fails the calls whose deadline has passed, and probes a peer that does not reply.
func (c *Conn) sweepCalls() {
	late, found := c.outCalls.expired()
	for _, r := range late {
		c.cancel(r.id, context.DeadlineExceeded)
		if c.abortBody(r) {
			r.finish(unsent(context.DeadlineExceeded))
		} else {
			r.finish(context.DeadlineExceeded)
		}
	}
	c.applyProbe(found)
	c.closeIfDrained()
}

// abortBody stops sending the body of an expired call. It reports whether part of the body was
// still unsent.
func (c *Conn) abortBody(r *Reply) bool {
	if r.sending == nil || r.stream != nil {
		return false
	}
	c.stopSender(r.sending, ErrStreamEnded)
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	return r.end == notQueued
}
