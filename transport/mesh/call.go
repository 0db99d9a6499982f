package mesh

import (
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// Request is a call to send. It remains the caller's: Call, Open and Notify only read it, and do
// not use any part of it after they have returned.
type Request struct {
	Method   string
	Meta     Meta
	Body     []byte
	Deadline time.Time // zero: none. The peer gets it as time left, and it is enforced here too
	// Left is the time until Deadline, if the caller already knows it. Reading the clock once more
	// costs as much as the call's header.
	Left time.Duration
	// Into, if not nil, provides memory for the reply's body. The slice that it points to is
	// overwritten, grown if necessary, and then holds the body. Reply.TakeBody returns it too.
	Into *[]byte
	// Accept bounds how long the peer may take to accept a stream. 0 sets no bound other than the
	// stream's own. For Open only.
	Accept time.Duration
	// Watch says whether the call should notice that the peer is silent. For Call only.
	Watch Watch
}

// Bodies that are never sent in parts, and their largest sizes in bytes.
const (
	MaxOneWay       = wire.MaxInline // the body of a one-way call
	MaxStreamDetail = wire.MaxInline // the body of the reply that ends a stream
)

// Call sends req and waits for the reply, for req.Deadline or for the end of ctx, whichever comes
// first. In the latter two cases it tells the peer to cancel.
//
// A reply with a code other than 0 is a reply, not an error. Errors are *CallError,
// context.DeadlineExceeded, or ctx's own. The latter two are wrapped in an unsent *CallError if the
// time was up before the call was sent.
func (c *Conn) Call(ctx context.Context, req *Request) (*Reply, error) {
	r := c.ep.getReply(c)
	r.into = req.Into
	err := c.start(ctx, r, req)
	if ended := ctx.Done(); err == nil && ended == nil {
		<-r.done // here, because each function on the stack of a call that waits costs it time
		err = r.err
	} else if err == nil {
		err = c.wait(ctx, r)
	}
	if err == nil {
		err = r.parse()
	}
	if err != nil {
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

// callShape says what the first frame of a call contains.
type callShape uint8

const (
	asCall   callShape = iota // a call with its whole body
	asHeader                  // a call whose body follows in parts
	asOpen                    // a stream, with its first body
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
	r.due, r.end, r.watch = 0, never, Unwatched
	if c.outCalls.probe.after > 0 && shape != asOpen {
		r.watch = req.Watch
	}
	if left > 0 && left < forever {
		r.due = int64(req.Deadline.Sub(c.outCalls.start))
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
		waiting, err = c.register(r, left)
	}
	if err != nil {
		c.out.queue.letGo() // if it was our turn, the next one gets it
		c.out.mu.Unlock()
		return unsent(err)
	}
	c.ep.stats.add(CallsSent, 1)
	// If the write fails, the connection ends, and that reports the error to the call.
	if shape == asCall && c.out.directLocked(req.Body) {
		_ = c.sent(c.directCallLocked(r, req, left))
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
	who := byFlusher
	if waiting == 1 && !c.busy.Load() {
		who = byCaller
	}
	_ = c.sent(c.out.releaseLocked(from, who))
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

// startInParts sends a call whose body is too long for one frame. The call's header goes first,
// then its body under flow control. The call is unsent until the last part is sent.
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
		return nil // or there was an early reply, or the connection ended: wait reports which
	}
	if mine, _ := c.outCalls.take(r.id); mine == nil {
		return nil
	}
	c.cancel(r.id, err)
	c.left()
	return unsent(err) // the peer starts the call only when its body is complete
}

func withDeadline(ctx context.Context, due time.Time) (context.Context, context.CancelFunc) {
	if due.IsZero() {
		return ctx, func() {}
	}
	return context.WithDeadline(ctx, due)
}

// forever is a timeout so long that nobody waits for its end. Beyond it, the nanoseconds of a
// deadline would overflow.
const forever = 100 * 365 * 24 * time.Hour

// shortLeft is the remaining time below which timeLeft reads the clock again.
const shortLeft = 10 * time.Millisecond

// timeLeft returns the time until the call's deadline, or 0 if it has none.
func (c *Conn) timeLeft(req *Request) (time.Duration, error) {
	if req.Deadline.IsZero() {
		return 0, nil
	}
	left := req.Left
	if left < shortLeft { // it may have passed in the meantime
		left = time.Until(req.Deadline)
	}
	if left <= 0 {
		return 0, unsent(context.DeadlineExceeded)
	}
	return left, nil
}

// register puts r into the table of pending calls and returns how many calls are in it. The caller
// holds the writer's lock, so that ids grow in the order of the outgoing stream. A goaway relies on
// that order. left is the time until r's deadline, if it has one.
func (c *Conn) register(r *Reply, left time.Duration) (waiting int, err error) {
	c.outCalls.mu.Lock()
	defer c.outCalls.mu.Unlock()
	switch {
	case c.outCalls.closed:
		return 0, ErrClosed
	case c.goaway.Load():
		return 0, ErrShutdown
	case c.outCalls.n >= c.maxCalls:
		return 0, ErrTooManyCalls
	}
	c.outCalls.addLocked(r, left)
	return c.outCalls.n, nil
}

// sent ends the connection if a write failed that the calling goroutine made itself.
func (c *Conn) sent(err error) error {
	if err != nil {
		c.lost(err)
	}
	return err
}

// callsWait is how many times the queue's limit may be queued before calls are refused. Replies
// wait at the limit itself. Calls may exceed it because the local callers already bound how much
// they queue.
const callsWait = 4

// writableLocked returns an error if nothing can be queued now.
func (c *Conn) writableLocked() error {
	if c.out.err != nil {
		return ErrClosed
	}
	if len(c.out.buf) >= callsWait*c.out.limit {
		c.ep.stats.add(WriteQueueFull, 1)
		return ErrWriteQueueFull
	}
	return nil
}

// checkSize returns an error for a call that exceeds the peer's limits.
func (c *Conn) checkSize(req *Request) error {
	if !c.fits(len(req.Method), &req.Meta, len(req.Body)) {
		c.ep.stats.add(BodiesTooLarge, 1)
		return unsent(ErrBodyTooLarge)
	}
	return nil
}

// fits reports whether the peer accepts a call or reply with these parts. method and body are
// lengths in bytes. m may be nil.
func (c *Conn) fits(method int, m *Meta, body int) bool {
	return headerBound(method, m) <= wire.MaxHeader && body <= c.maxBody && (m == nil || len(m.User) <= wire.MaxPairs)
}

// headerBound returns an upper bound, in bytes, for a header with these parts. m may be nil.
func headerBound(method int, m *Meta) int {
	const fixed, perString = 128, 5
	if m == nil {
		return fixed + method
	}
	n := fixed + method + len(m.Owner) + len(m.Message) + len(m.Key) + len(m.CallerName)
	for _, p := range m.User {
		n += len(p.Key) + len(p.Value) + 2*perString
	}
	return n
}

// wait waits for the reply, or for the end of ctx.
func (c *Conn) wait(ctx context.Context, r *Reply) error {
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
	}
	if mine, _ := c.outCalls.take(r.id); mine == nil {
		<-r.done // another goroutine took it and is about to finish it
		return r.err
	}
	c.cancel(r.id, ctx.Err())
	c.left()
	return ctx.Err()
}

// cancel tells the peer that nobody waits for id any more, and why.
func (c *Conn) cancel(id uint64, why error) {
	c.ep.stats.add(CallsCanceled, 1)
	code := uint64(CodeCanceled)
	if errors.Is(why, context.DeadlineExceeded) {
		code = CodeDeadlineExceeded
	}
	c.control(func(buf []byte) []byte { return wire.AppendCancel(buf, id, code) })
}

// control queues a small frame of the protocol itself, unless the queue is full.
func (c *Conn) control(build func([]byte) []byte) {
	c.out.mu.Lock()
	if c.writableLocked() != nil {
		c.out.mu.Unlock()
		return
	}
	c.controlLocked(byFlusher, build)
}

// controlLocked queues a small frame and releases the writer's lock.
func (c *Conn) controlLocked(who release, build func([]byte) []byte) {
	from := len(c.out.buf)
	buf, at := wire.Begin(c.out.buf)
	c.out.buf = wire.End(build(buf), at)
	_ = c.sent(c.out.releaseLocked(from, who))
}

// sweepCalls ends the calls whose deadline has passed, and probes a peer that leaves calls
// unanswered.
func (c *Conn) sweepCalls() {
	late, found := c.outCalls.expired()
	for _, r := range late {
		c.cancel(r.id, errDeadline)
		if c.cutShort(r) {
			r.finish(unsent(errDeadline))
		} else {
			r.finish(errDeadline)
		}
	}
	if found != nothing {
		c.actOn(found)
	}
	c.left()
}

// cutShort stops sending the body of a call that has ended. It reports whether part of the request
// was still unsent.
func (c *Conn) cutShort(r *Reply) bool {
	if r.sending == nil || r.stream != nil {
		return false
	}
	c.stopSender(r.sending, ErrStreamEnded)
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	return r.end == never
}

// Notify sends a one-way call, which has no reply and no confirmation that it arrived. If it
// returns an error, the call was not sent. The body is at most one chunk (wire.MaxInline).
func (c *Conn) Notify(req *Request) error {
	if err := c.checkSize(req); err != nil {
		return err
	}
	if len(req.Body) > wire.MaxInline {
		c.ep.stats.add(BodiesTooLarge, 1)
		return unsent(ErrBodyTooLarge)
	}
	left, err := c.timeLeft(req)
	if err != nil {
		return err
	}
	c.out.mu.Lock()
	err = c.writableLocked()
	if err == nil && c.goaway.Load() {
		err = ErrShutdown
	}
	if err != nil {
		c.out.mu.Unlock()
		return unsent(err)
	}
	c.life.active.Store(c.ep.tick.Load())
	from := len(c.out.buf)
	buf, at := wire.Begin(c.out.buf)
	buf = wire.AppendRequest(buf, wire.KindNotify, 0, req.Method, &req.Meta, left, 0)
	c.out.buf = wire.End(append(buf, req.Body...), at)
	c.out.notifies = append(c.out.notifies, queuedNotify{req.Method, c.out.queued + uint64(len(c.out.buf)-from)})
	_ = c.sent(c.out.releaseLocked(from, byFlusher))
	return nil
}
