package mux

import (
	"cmp"
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/meshnode/meshnode/internal/call/panics"
	"github.com/meshnode/meshnode/transport/callctx"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// handleCall admits a call, a one-way call or a stream. Once its body is complete, the call runs on
// a worker or, if runsInline allows it, on the reader.
func (c *Conn) handleCall(frame []byte) error {
	c.reader.used = true
	in := c.reader.next
	if in == nil {
		in = c.ep.getIncoming(c)
	}
	c.reader.next = nil
	// A worker needs its own copy of the frame. If the previous call went to a worker, this one
	// probably will too, and copying before parsing saves a second parse.
	copied := c.reader.worker && len(frame) <= maxPooledFrame
	if copied {
		in.frame = append(in.frame[:0], frame...)
		frame = in.frame
	}
	body, err := wire.Parse(frame, &in.head)
	if err != nil {
		c.ep.putIncoming(in)
		return err
	}
	c.describeCall(in, body)
	in.inline = c.runsInline(in)
	if c.reader.worker = !in.inline; !in.inline && !copied {
		in.copyFrame(frame)
	}
	if err := c.admit(in); err != nil {
		id := in.id
		kind := in.head.Kind
		if in.oneWay && err != errBodyLength { // errBodyLength is a protocol violation
			c.ep.DropOneWay(string(in.Method), err.Error())
		}
		c.ep.putIncoming(in)
		return c.replyRejected(id, kind, err)
	}
	c.ep.stats.add(callsReceived, 1)
	if in.stream != nil {
		c.ep.stats.add(streamsOpened, 1)
		c.addSender(in.stream.out) // the caller may grant credit immediately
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
		c.ep.workers.Submit((*serveTask)(in))
	}
	return nil
}

// describeCall sets the fields of a call that follow from its parsed header.
func (c *Conn) describeCall(in *Incoming, body []byte) {
	in.id = in.head.ID
	in.oneWay = in.head.Kind == wire.KindNotify
	in.Method = in.head.Method
	in.Meta = &in.head.Meta
	in.Body = body
	if in.Arrived = c.reader.now; in.Meta.Timeout > 0 {
		in.Deadline = in.Arrived.Add(in.Meta.Timeout)
	}
	if in.Meta.StartBy != 0 {
		c.extendLease(in)
	}
}

func (c *Conn) runsInline(in *Incoming) bool {
	isLate := in.Meta.StartBy != 0 && in.startBy <= c.reader.lastRead
	mayWait := isLate || len(in.Meta.Replaces) > 0 || in.head.Kind == wire.KindOpen || in.Meta.Length > 0
	return c.ep.inliner != nil && !mayWait && c.ep.inliner.Inline(in) && !c.out.congested.Load()
}

// copyFrame copies the call's frame, because the reader reuses its buffer.
func (in *Incoming) copyFrame(frame []byte) {
	if len(frame) > maxPooledFrame {
		in.frame = in.conn.ep.buffers.get(len(frame))
	}
	in.frame = append(in.frame[:0], frame...)
	in.Body, _ = wire.Parse(in.frame, &in.head)
	in.Method = in.head.Method
	in.Meta = &in.head.Meta
}

// admit checks a call against the limits and registers it. On error it releases everything reserved
// for the call, but a rejected call still consumes its ID.
func (c *Conn) admit(in *Incoming) error {
	if err := c.admitBody(in); err != nil {
		return cmp.Or(c.inCalls.skip(in), err)
	}
	if in.head.Kind == wire.KindOpen {
		in.stream = newStream(c, in.id)
		in.stream.call = in
	}
	in.started = in.parts == nil
	if in.inline { // completes before the next frame is read
		return c.inCalls.admit(in, c.ep.cfg.MaxCalls, true)
	}
	var err error
	if c.ep.served.Add(1) > int64(c.ep.cfg.MaxServed) {
		err = cmp.Or(c.inCalls.skip(in), ErrTooManyServed)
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
	limits := &c.ep.cfg.Limits
	n := in.Meta.Length
	switch {
	case n > 0 && (in.head.Kind != wire.KindCall || len(in.Body) > 0):
		return errBodyLength
	case n > uint64(limits.MaxBody) || len(in.Body) > limits.MaxBody:
		return ErrBodyTooLarge
	case n == 0:
		return nil
	case !c.reserve(int64(n)):
		return ErrTooManyBytes
	}
	in.parts = &bodyAssembler{total: int(n), flow: inflow{window: c.ownWindow, credit: c.ownWindow}}
	in.parts.tick.Store(c.ep.tick.Load())
	return nil
}

// incompleteShare limits one connection to MaxIncomplete/incompleteShare, or MaxBody if that is
// more, so that one that declares bodies and never sends them does not lock out the others.
const incompleteShare = 4

// reserve reserves n bytes for a request that will arrive in parts. It reports whether the limits
// allow that.
func (c *Conn) reserve(n int64) bool {
	limit := int64(c.ep.cfg.MaxIncomplete)
	mine := c.incomplete.Add(n) <= max(limit/incompleteShare, int64(c.ep.cfg.MaxBody))
	if all := c.ep.incomplete.Add(n) <= limit; mine && all {
		return true
	}
	c.unreserve(int(n))
	return false
}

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

// replyRejected replies to a call that admit rejected with err, unless it is one-way or came after
// a goaway. It returns err if that is a protocol violation. It runs on the reader and must not
// block, so the reply is dropped if the write queue is full.
func (c *Conn) replyRejected(id uint64, kind wire.Kind, err error) error {
	switch err {
	case ErrTooManyCalls, ErrTooManyServed, ErrTooManyBytes:
		c.ep.stats.add(callsOverLimit, 1)
	case ErrBodyTooLarge:
		c.ep.stats.add(bodiesTooLarge, 1)
	case connerr.ErrShutdown:
		return nil // its ID is above the last one in the goaway, so the peer knows that it never ran
	default:
		return err
	}
	if kind != wire.KindNotify {
		meta := refusalMeta(err.Error())
		if err == ErrBodyTooLarge {
			meta.Pushback = wire.NoRetry
		}
		c.control(func(buf []byte) []byte {
			return wire.AppendReply(buf, id, codeResourceExhausted, meta)
		})
	}
	return nil
}

// abandon releases the resources of an admitted call whose body will never be complete.
func (c *Conn) abandon(in *Incoming) {
	c.ep.served.Add(-1)
	c.unreserve(in.declared())
	c.inCalls.notifyIfIdle()
}

// handleCancel handles a cancel frame. It ignores calls that have already completed.
func (c *Conn) handleCancel(id, code uint64) {
	why := context.Canceled
	switch code {
	case codeDeadlineExceeded:
		why = context.DeadlineExceeded
	case codeUnavailable:
		why = callctx.ErrAbandoned
	}
	if in := c.inCalls.cancel(id, why); in != nil {
		c.abandon(in)
		c.closeIfDrained()
	}
}

// serve runs one admitted call. The call is cleaned up even if the Handler calls runtime.Goexit.
func (c *Conn) serve(in *Incoming) {
	defer c.finishCall(in)
	if in.parts != nil {
		in.Body = in.parts.join()
	}
	if hasPredecessors := len(in.Meta.Replaces) > 0 || in.place != nil && !in.place.Ready(); hasPredecessors && !c.awaitPredecessors(in) {
		return
	}
	if in.stream != nil && string(in.Method) == tunnelMethod && c.ep.cfg.Relays != nil {
		c.serveTunnel(in)
		return
	}
	if !in.inline && !in.Deadline.IsZero() && time.Until(in.Deadline) <= 0 { // Until reads one clock, Now reads two
		c.ep.stats.add(callsExpired, 1)
		_ = in.Reply(codeDeadlineExceeded, refusalMeta(fmt.Sprintf("no answer to %.128s within the deadline: it passed before the call could start", in.Method)), nil)
		return
	}
	if c.ep.inliner == nil {
		defer c.recoverHandler(in)
	}
	c.ep.cfg.Handler.ServeCall(in)
}

// recoverHandler turns a panic of the Handler into an error reply. It must be deferred.
func (c *Conn) recoverHandler(in *Incoming) {
	value := recover()
	if value == nil {
		return
	}
	c.ep.panics.Add(1)
	cause := panics.Error{Value: value}
	c.ep.log.Error().Bytes("method", in.Method).Str("panic", cause.Text()).Bytes("stack", debug.Stack()).
		Msg("the transport's handler panicked")
	_ = in.Reply(codeInternal, errorMeta("the handler panicked"), nil)
}

// finishCall cleans up after serve. A detached call gets here twice, from serve and from
// Incoming.Finish, and the later one cleans up.
func (c *Conn) finishCall(in *Incoming) {
	if in.refs.Load() > 0 && in.refs.Add(-1) > 0 {
		return
	}
	if !in.replied {
		_ = in.Reply(codeInternal, errorMeta("the handler gave no reply"), nil)
	}
	if in.stream != nil {
		in.stream.discard()
	}
	if in.parts != nil {
		c.unreserve(in.declared())
	}
	if in.inline {
		if in.ownsCtx {
			in.ctx.End(context.Canceled)
		}
		in.reset() // the reader reuses it
		return
	}
	if in.oneWay {
		in.place.Release()
		if in.ctx != nil {
			in.ctx.End(context.Canceled)
		}
		c.ep.served.Add(-1)
		if c.inCalls.done(in) == 0 {
			c.inCalls.notifyIfIdle()
			c.closeIfDrained()
		}
	}
	c.ep.putIncoming(in)
}

// serveTask serves a call on the worker pool.
type serveTask Incoming

func (t *serveTask) Run() { t.conn.serve((*Incoming)(t)) }
