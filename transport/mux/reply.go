package mux

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/transport/wire"
)

// reply queues a reply and unregisters its call. Unless the call is inline, it blocks while the
// write queue is full. The call stays registered until the reply is queued. Otherwise drain could
// close the connection too early, and blocked calls would not count against the limits.
func (c *Conn) reply(in *Incoming, code uint64, meta *wire.Meta, body []byte) error {
	// A stream's data frames are its messages, so its status cannot be sent in parts.
	if !c.fits(0, meta, len(body)) || in.stream != nil && len(body) > wire.MaxInline {
		c.ep.stats.add(bodiesTooLarge, 1)
		limit := c.maxBody
		if in.stream != nil {
			limit = min(limit, MaxStreamDetail)
		}
		code = codeResourceExhausted
		meta = errorMeta(ReplyTooLong(len(body), limit))
		body = nil
		meta.Pushback = wire.NoRetry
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
		err = c.checkWrite(c.out.commitLocked(from, c.out.modeLocked(left)))
	}
	if left == 0 {
		c.inCalls.notifyIfIdle()
		c.closeIfDrained()
	}
	return err
}

// replyInline queues a reply that the reader will write together with the others of its batch.
func (c *Conn) replyInline(in *Incoming, code uint64, meta *wire.Meta, body []byte) error {
	c.out.mu.Lock()
	if c.out.err != nil {
		c.out.mu.Unlock()
		return ErrClosed
	}
	if c.out.directLocked(body) && !c.out.flushing {
		return c.directReplyLocked(in, code, meta, body)
	}
	from := c.appendReplyLocked(in, code, meta, body)
	return c.checkWrite(c.out.commitLocked(from, byReader))
}

// directReplyLocked writes a reply whose body is too large to be worth copying.
func (c *Conn) directReplyLocked(in *Incoming, code uint64, meta *wire.Meta, body []byte) error {
	buf, at := wire.Begin(make([]byte, 0, headerBound(0, meta)))
	buf = wire.EndSplit(wire.AppendReply(buf, in.id, code, meta), at, len(body))
	return c.checkWrite(c.out.writeDirectLocked(buf, body))
}

func (c *Conn) appendReplyLocked(in *Incoming, code uint64, meta *wire.Meta, body []byte) (from int) {
	c.out.makeRoomLocked(len(body) + headerBound(0, meta))
	from = len(c.out.buf)
	buf, at := wire.Begin(c.out.buf)
	buf = wire.AppendReply(buf, in.id, code, meta)
	c.out.buf = wire.End(append(buf, body...), at)
	return from
}

// replyInParts sends a large body in data frames. It returns the content of the reply frame that
// must follow: the body's length, or the error that interrupted it.
func (c *Conn) replyInParts(in *Incoming, code uint64, meta *wire.Meta, body []byte) (uint64, *wire.Meta, []byte) {
	s := c.newSender(in.id)
	c.addSender(s)
	_, err := c.sendBody(in.Context(), s, body)
	c.stopSender(s, ErrStreamEnded)
	if err != nil {
		return codeOf(err), errorMeta("the reply could not be sent: " + err.Error()), nil
	}
	m := wire.Meta{Partition: wire.NoPartition}
	if meta != nil {
		m = *meta
	}
	m.Length = uint64(len(body))
	return code, &m, nil
}

// replyLongInline answers an inline call whose reply exceeds one frame. The reader cannot wait for
// flow-control credit, because it is the goroutine that receives credit. Another goroutine sends a
// copy of the reply.
func (c *Conn) replyLongInline(in *Incoming, code uint64, meta *wire.Meta, body []byte) error {
	long := &Incoming{conn: c, id: in.id, callState: callState{started: true}, Deadline: in.Deadline}
	c.inCalls.adopt(long)
	c.ep.served.Add(1)
	if meta != nil {
		meta = new(*meta)
	}
	body = append([]byte(nil), body...)
	c.loops.Go(func() { _ = long.Reply(code, meta, body) })
	return nil
}

func codeOf(err error) uint64 {
	switch err {
	case context.DeadlineExceeded:
		return codeDeadlineExceeded
	case context.Canceled:
		return codeCanceled
	}
	return codeUnavailable
}

// ReplyTooLong returns the error message for a reply or an error detail that exceeds the caller's
// limit. Both lengths are in bytes.
func ReplyTooLong(length, limit int) string {
	return fmt.Sprintf("the reply (%d bytes) exceeds the caller's limit of %d bytes", length, limit)
}

func errorMeta(text string) *wire.Meta {
	return &wire.Meta{Partition: wire.NoPartition, Message: []byte(text)}
}

// refusalMeta is like errorMeta, and also marks the call as not executed.
func refusalMeta(text string) *wire.Meta {
	return &wire.Meta{Partition: wire.NoPartition, Message: []byte(text), Refused: true}
}
