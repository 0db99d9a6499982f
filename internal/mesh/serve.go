package mesh

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// reply queues a reply and removes its call from those being served. It waits for room in the queue
// if the peer does not read. The call counts as being served until its reply is queued. Otherwise
// drain could end the connection too early, and calls that wait for room would escape the limit.
func (c *Conn) reply(in *Incoming, code uint64, meta *Meta, body []byte) error {
	// A stream's data frames are its messages, so its status cannot be sent in parts.
	if !c.fits(0, meta, len(body)) || in.stream != nil && len(body) > wire.MaxInline {
		c.ep.stats.add(BodiesTooLarge, 1)
		limit := c.maxBody
		if in.stream != nil {
			limit = min(limit, MaxStreamDetail)
		}
		code, meta, body = CodeResourceExhausted, hopeless(ReplyTooLong(len(body), limit)), nil
	}
	if len(body) > wire.MaxInline {
		if in.inline {
			return c.replyLongInline(in, code, meta, body)
		}
		code, meta, body = c.replyInParts(in, code, meta, body)
	}
	if in.inline {
		return c.replyInline(in, code, meta, body)
	}
	c.out.mu.Lock()
	_ = c.awaitTurnLocked(context.Background(), time.Time{}, body)
	err := c.out.waitRoomLocked(context.Background())
	left := c.inCalls.done(in)
	c.ep.served.Add(-1)
	if err != nil {
		c.out.mu.Unlock()
		return ErrClosed
	}
	if c.out.directLocked(body) {
		err = c.directReplyLocked(in, code, meta, body)
	} else {
		from := c.appendReplyLocked(in, code, meta, body)
		who := byFlusher
		if left == 0 && !c.busy.Load() {
			who = byCaller
		}
		err = c.sent(c.out.releaseLocked(from, who))
	}
	if left == 0 {
		c.inCalls.settled()
		c.left()
	}
	return err
}

// replyInline queues a reply that the reader will write together with the others of its batch.
func (c *Conn) replyInline(in *Incoming, code uint64, meta *Meta, body []byte) error {
	c.out.mu.Lock()
	if c.out.err != nil {
		c.out.mu.Unlock()
		return ErrClosed
	}
	if c.out.directLocked(body) && !c.out.poked {
		return c.directReplyLocked(in, code, meta, body)
	}
	from := c.appendReplyLocked(in, code, meta, body)
	return c.sent(c.out.releaseLocked(from, byReader))
}

// directReplyLocked writes a reply whose body is too large to be worth copying.
func (c *Conn) directReplyLocked(in *Incoming, code uint64, meta *Meta, body []byte) error {
	buf, at := wire.Begin(make([]byte, 0, headerBound(0, meta)))
	buf = wire.EndSplit(wire.AppendReply(buf, in.id, code, meta), at, len(body))
	return c.sent(c.out.writeDirectLocked(buf, body))
}

func (c *Conn) appendReplyLocked(in *Incoming, code uint64, meta *Meta, body []byte) (from int) {
	c.out.makeRoomLocked(len(body) + headerBound(0, meta))
	from = len(c.out.buf)
	buf, at := wire.Begin(c.out.buf)
	buf = wire.AppendReply(buf, in.id, code, meta)
	c.out.buf = wire.End(append(buf, body...), at)
	return from
}

// replyInParts sends a long body before its reply frame. It returns the contents of that frame,
// which say that the body came before, or what went wrong.
func (c *Conn) replyInParts(in *Incoming, code uint64, meta *Meta, body []byte) (uint64, *Meta, []byte) {
	s := c.newSender(in.id)
	c.addSender(s)
	_, err := c.sendBody(in.Context(), s, body)
	c.stopSender(s, ErrStreamEnded)
	if err != nil {
		return codeOf(err), message("the reply could not be sent: " + err.Error()), nil
	}
	var m Meta
	if meta == nil {
		m.Partition = NoPartition
	} else {
		m = *meta
	}
	m.Length = uint64(len(body))
	return code, &m, nil
}

// replyLongInline answers an inline call whose reply is too long for one frame. The reader cannot
// wait for credit, because it would have to read that credit itself. So another goroutine sends a
// copy of the reply.
func (c *Conn) replyLongInline(in *Incoming, code uint64, meta *Meta, body []byte) error {
	long := &Incoming{conn: c, id: in.id, progress: progress{started: true}, Due: in.Due}
	c.inCalls.adopt(long)
	c.ep.served.Add(1)
	if meta != nil {
		copied := *meta
		meta = &copied
	}
	body = append([]byte(nil), body...)
	c.loops.Go(func() { _ = long.Reply(code, meta, body) })
	return nil
}

// codeOf returns the status code that reports a failure to send.
func codeOf(err error) uint64 {
	switch err {
	case context.DeadlineExceeded:
		return CodeDeadlineExceeded
	case context.Canceled:
		return CodeCanceled
	}
	return CodeUnavailable
}

// ReplyTooLong returns the text that a caller gets in place of a reply, or of an error's detail,
// that exceeds its limit. Both lengths are in bytes.
func ReplyTooLong(length, limit int) string {
	return fmt.Sprintf("the reply (%d bytes) exceeds the caller's limit of %d bytes", length, limit)
}

func message(text string) *Meta {
	return &Meta{Partition: NoPartition, Message: []byte(text)}
}

// hopeless is like message, for a call that would be refused again on every retry.
func hopeless(text string) *Meta {
	m := message(text)
	m.Pushback = wire.NoRetry
	return m
}

// refusal returns the meta of a reply to a call that was not executed.
func refusal(text string) *Meta {
	return &Meta{Partition: NoPartition, Message: []byte(text), Refused: true}
}

// accept admits a call, a one-way call or a stream, and starts it. A worker serves it or, if the
// Handler says that it never blocks, the reader.
func (c *Conn) accept(frame []byte) error {
	c.reader.used = true
	in := c.reader.next
	if in == nil {
		in = c.ep.getIncoming(c)
	}
	c.reader.next = nil
	// A worker needs a copy of the frame. Most calls are served like the one before, and a frame
	// that is copied first need not be parsed again.
	copied := c.reader.worker && len(frame) <= keepFrame
	if copied {
		in.frame = append(in.frame[:0], frame...)
		frame = in.frame
	}
	body, err := wire.Parse(frame, &in.head)
	if err != nil {
		c.ep.putIncoming(in)
		return err
	}
	in.id = in.head.ID
	in.oneWay = in.head.Kind == wire.KindNotify
	in.Method, in.Meta, in.Body = in.head.Method, &in.head.Meta, body
	if in.Arrived = c.reader.now; in.Meta.Timeout > 0 {
		in.Due = in.Arrived.Add(in.Meta.Timeout)
	}
	in.inline = c.runsInline(in)
	if c.reader.worker = !in.inline; !in.inline && !copied {
		in.keep(frame)
	}
	if err := c.admit(in); err != nil {
		id, kind := in.id, in.head.Kind
		if in.oneWay && err != ErrBodyLength { // that one is a protocol error
			c.ep.DropOneWay(string(in.Method), err.Error())
		}
		c.ep.putIncoming(in)
		return c.notAdmitted(id, kind, err)
	}
	c.ep.stats.add(CallsReceived, 1)
	if in.stream != nil {
		c.ep.stats.add(StreamsOpened, 1)
		c.addSender(in.stream.out) // the caller may widen its window at once
	}
	if !in.inline && c.inCalls.order.Needed(in.oneWay) {
		c.sequence(in)
	}
	switch {
	case in.inline:
		c.reader.inline = true
		c.serve(in)
		c.reader.next = in
	case in.parts == nil:
		c.ep.workers.run(in)
	}
	return nil
}

// runsInline reports whether a call can be served on the reader.
func (c *Conn) runsInline(in *Incoming) bool {
	return c.ep.inliner != nil && in.head.Kind != wire.KindOpen && in.Meta.Length == 0 &&
		c.ep.inliner.Inline(in) && !c.out.crowded.Load()
}

// keep copies the frame of a call, because the reader reuses its buffer.
func (in *Incoming) keep(frame []byte) {
	if len(frame) > keepFrame {
		in.frame = in.conn.ep.buffers.get(len(frame))
	}
	in.frame = append(in.frame[:0], frame...)
	in.Body, _ = wire.Parse(in.frame, &in.head)
	in.Method, in.Meta = in.head.Method, &in.head.Meta
}

// admit checks a call against the limits and registers it. If it returns an error, nothing of the
// call remains. But its id is used up if the peer is to learn that this call was refused.
func (c *Conn) admit(in *Incoming) error {
	if err := c.admitBody(in); err != nil {
		return c.skipped(in, err)
	}
	if in.head.Kind == wire.KindOpen {
		in.stream = newServerStream(c, in)
	}
	in.started = in.parts == nil
	if in.inline { // it ends before anything else is read
		return c.inCalls.admit(in, c.ep.cfg.MaxCalls, true)
	}
	var err error
	if c.ep.served.Add(1) > int64(c.ep.cfg.MaxServed) {
		err = c.skipped(in, ErrTooManyServed)
	} else {
		err = c.inCalls.admit(in, c.ep.cfg.MaxCalls, false)
	}
	if err != nil {
		c.ep.served.Add(-1)
		c.unreserve(in.declared())
	}
	return err
}

// admitBody checks the length of a request, and reserves memory for a body that will arrive in
// parts.
func (c *Conn) admitBody(in *Incoming) error {
	limits, n := &c.ep.cfg.Limits, in.Meta.Length
	switch {
	case n > 0 && (in.head.Kind != wire.KindCall || len(in.Body) > 0):
		return ErrBodyLength
	case n > uint64(limits.MaxBody) || len(in.Body) > limits.MaxBody:
		return ErrBodyTooLarge
	case n == 0:
		return nil
	case !c.reserve(int64(n)):
		return ErrTooManyBytes
	}
	in.parts = &bodyAssembler{total: int(n), left: c.ownWindow}
	in.parts.tick.Store(c.ep.tick.Load())
	return nil
}

// incompleteShare limits one connection to MaxIncomplete/incompleteShare. So a connection that
// declares bodies and never sends them does not lock out the others.
const incompleteShare = 4

// reserve reserves n bytes for a request that will arrive in parts. It reports whether the limits
// allow that.
func (c *Conn) reserve(n int64) bool {
	most := int64(c.ep.cfg.MaxIncomplete)
	mine := c.incomplete.Add(n) <= max(most/incompleteShare, int64(c.ep.cfg.MaxBody))
	if all := c.ep.incomplete.Add(n) <= most; mine && all {
		return true
	}
	c.unreserve(int(n))
	return false
}

// unreserve releases n bytes that reserve has reserved.
func (c *Conn) unreserve(n int) {
	c.incomplete.Add(-int64(n))
	c.ep.incomplete.Add(-int64(n))
}

// declared returns the declared length of a body in parts, or 0 for any other body.
func (in *Incoming) declared() int {
	if in.parts == nil {
		return 0
	}
	return in.parts.total
}

// skipped uses up the id of a call that is refused, and returns why. It returns another error if
// the id is not allowed, or if no more calls are admitted.
func (c *Conn) skipped(in *Incoming, why error) error {
	if err := c.inCalls.skip(in); err != nil {
		return err
	}
	return why
}

// notAdmitted answers a call that was not admitted, if it needs an answer. An error means that the
// connection must end. notAdmitted runs on the reader, so it does not wait for room in the queue. A
// peer that floods and does not read gets no answer.
func (c *Conn) notAdmitted(id uint64, kind wire.Kind, err error) error {
	switch err {
	case ErrTooManyCalls, ErrTooManyServed, ErrTooManyBytes:
		c.ep.stats.add(CallsOverLimit, 1)
	case ErrBodyTooLarge:
		c.ep.stats.add(BodiesTooLarge, 1)
	case ErrShutdown:
		return nil // its id is above our goaway's last one: the peer knows that it never ran
	default:
		return err
	}
	if kind != wire.KindNotify {
		meta := refusal(err.Error())
		if err == ErrBodyTooLarge {
			meta.Pushback = wire.NoRetry
		}
		c.control(func(buf []byte) []byte {
			return wire.AppendReply(buf, id, CodeResourceExhausted, meta)
		})
	}
	return nil
}

// abandon ends a call that was admitted but never started, because its body will not be completed.
func (c *Conn) abandon(in *Incoming) {
	c.ep.served.Add(-1)
	c.unreserve(in.declared())
	c.inCalls.settled()
}

// cancelled handles a cancel frame: the peer gives up a call that is being served here. It ignores
// a call that is no longer being served.
func (c *Conn) cancelled(id, code uint64) {
	if in := c.inCalls.cancel(id, causeOf(code)); in != nil {
		c.abandon(in)
		c.left()
	}
}

// causeOf returns the error for a context that a cancel frame ends.
func causeOf(code uint64) error {
	if code == CodeDeadlineExceeded {
		return context.DeadlineExceeded
	}
	return context.Canceled
}
