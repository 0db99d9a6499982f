package mux

import (
	"errors"
	"io"
	"os"
	"runtime"
	"time"

	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

const (
	// minReadBuffer is the size of an idle connection's read buffer, in bytes.
	minReadBuffer = 1 << 10
	// maxReadBuffer is large enough for the largest frame, in bytes.
	maxReadBuffer = wire.Prefix + wire.MaxFrame
)

// frameReader splits a byte stream into frames. Its buffer grows only as data arrives, so merely
// declaring a large frame costs no memory.
type frameReader struct {
	r     io.Reader
	limit int // largest frame without its length prefix, in bytes; at most wire.MaxFrame
	buf   []byte
	pos   int // start of the unread bytes
	end   int // end of the unread bytes

	onPartial func() // called after a read that leaves a frame incomplete; may be nil
}

// ready reports whether a whole frame is buffered, so that next will not block.
func (f *frameReader) ready() bool {
	have := f.end - f.pos
	return have >= wire.Prefix && have-wire.Prefix >= wire.Length(f.buf[f.pos:])
}

// next returns the next frame without its length prefix. It is valid until the following call.
//
// Errors are ErrFrameTooLarge, io.EOF between frames, io.ErrUnexpectedEOF inside one, and read
// errors. After a read timeout, next may be called again.
func (f *frameReader) next() (frame []byte, err error) {
	if f.end-f.pos < wire.Prefix { // fast path: most frames are already buffered
		if err := f.fill(wire.Prefix); err != nil {
			return nil, err
		}
	}
	n := wire.Length(f.buf[f.pos:])
	if n > f.limit {
		return nil, connerr.ErrFrameTooLarge
	}
	if f.end-f.pos < wire.Prefix+n {
		if err := f.fill(wire.Prefix + n); err != nil {
			return nil, noEOF(err)
		}
	}
	start := f.pos + wire.Prefix
	f.pos = start + n
	return f.buf[start:f.pos], nil
}

// fill reads until n bytes are buffered.
func (f *frameReader) fill(n int) error {
	for f.end-f.pos < n {
		f.makeRoom()
		got, err := f.r.Read(f.buf[f.end:])
		f.end += got
		if err != nil && f.end-f.pos < n {
			if f.end > f.pos {
				return noEOF(err)
			}
			return err
		}
		if f.end-f.pos < n && f.onPartial != nil {
			f.onPartial()
		}
	}
	return nil
}

// makeRoom frees space after the unread bytes. If the last read filled the buffer, data is arriving
// fast or the frame is large, so it doubles the buffer, up to maxReadBuffer.
func (f *frameReader) makeRoom() {
	if f.end == len(f.buf) && len(f.buf) < maxReadBuffer {
		bigger := make([]byte, min(max(2*len(f.buf), minReadBuffer), maxReadBuffer))
		f.end = copy(bigger, f.buf[f.pos:f.end])
		f.buf, f.pos = bigger, 0
		return
	}
	if f.pos > 0 {
		f.end = copy(f.buf, f.buf[f.pos:f.end])
		f.pos = 0
	}
}

func (f *frameReader) releaseBuffers() {
	if f.pos == f.end && len(f.buf) > minReadBuffer {
		f.buf = make([]byte, minReadBuffer)
		f.pos = 0
		f.end = 0
	}
}

func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// readLoop reads and dispatches frames until a read fails or the peer violates the protocol.
func (c *Conn) readLoop(f *frameReader) error {
	for {
		if !f.ready() {
			if err := c.beforeRead(); err != nil {
				return err
			}
			// Let the goroutines that the batch woke run now, not after a read that finds no data.
			// A partial frame means that more data is waiting.
			if f.pos == f.end {
				runtime.Gosched()
			}
		}
		frame, err := f.next()
		if err != nil && errors.Is(err, os.ErrDeadlineExceeded) { // maintain woke the reader
			f.releaseBuffers()
			_ = c.nc.SetReadDeadline(time.Time{})
			c.activity.readBuffer.Store(int64(len(f.buf)))
			continue
		}
		if err == nil {
			c.afterRead(f)
			err = c.dispatch(frame)
		} else if err != connerr.ErrFrameTooLarge {
			return err
		}
		if err != nil {
			c.protocolError(err)
			return err
		}
	}
}

// beforeRead completes a batch of frames and flushes its replies, before the reader may block.
func (c *Conn) beforeRead() error {
	c.reader.inBatch = false
	c.busy.Store(false)
	if c.reader.used {
		c.reader.used = false
		c.activity.active.Store(c.ep.tick.Load())
	}
	if c.reader.inline {
		c.reader.inline = false
		if c.inCalls.inlineDone() {
			c.closeIfDrained()
		}
	}
	return c.out.flushByReader()
}

func (c *Conn) afterRead(f *frameReader) {
	if c.reader.inBatch {
		return
	}
	c.reader.inBatch = true
	c.busy.Store(f.ready())
	c.reader.now = time.Now()
	c.activity.lastReadTick.Store(c.ep.tick.Load())
	// lastRead must increase with every read, even if a coarse clock returns the same time twice.
	c.reader.lastRead = max(int64(c.reader.now.Sub(c.ep.start)), c.reader.lastRead+1)
	c.activity.lastRead.Store(c.reader.lastRead)
	c.out.unanswered.Store(0)
	c.activity.readBuffer.Store(int64(len(f.buf)))
}

func (c *Conn) dispatch(frame []byte) error {
	kind, err := wire.PeekKind(frame)
	if err != nil {
		return err
	}
	switch kind {
	case wire.KindReply:
		return c.handleReply(frame)
	case wire.KindCall, wire.KindNotify, wire.KindOpen:
		return c.handleCall(frame)
	}
	h := &c.reader.head
	body, err := wire.Parse(frame, h)
	if err != nil {
		return err
	}
	switch kind {
	case wire.KindData:
		return c.handleData(h, body)
	case wire.KindHalfClose:
		return c.handleHalfClose(h.ID)
	case wire.KindWindow:
		return c.handleWindow(h.ID, h.Code)
	case wire.KindCancel:
		c.handleCancel(h.ID, h.Code)
	case wire.KindPing:
		return c.handlePing(h.Code)
	case wire.KindPong:
		c.handlePong(h.Code)
	case wire.KindRenew:
		return c.handleRenew(h.Code)
	case wire.KindGrant:
		return c.handleGrant(h.Code)
	case wire.KindGoAway:
		refused := connerr.FromCode(h.Code, printable(body))
		refused.By = c.peer.Name
		c.handleGoAway(h.ID, refused)
	default:
		return errUnexpectedFrame
	}
	return nil
}

// handleReply passes a reply frame to the waiting caller, which parses it.
func (c *Conn) handleReply(frame []byte) error {
	id, err := wire.PeekID(frame)
	if err != nil {
		return err
	}
	r, known := c.outCalls.take(id)
	if r == nil {
		if !known {
			return errUnexpectedFrame
		}
		c.ep.stats.add(repliesUnexpected, 1)
		return nil
	}
	c.reader.used = true
	if err := r.copyFrame(frame, &c.reader.head); err != nil {
		r.finish(&CallError{Err: errors.Join(connerr.ErrProtocol, err)})
		return err
	}
	r.finish(nil)
	if c.goaway.Load() {
		c.closeIfDrained()
	}
	return nil
}

// copyFrame copies a reply's frame. A large body goes straight to Request.Into, if that is set.
func (r *Reply) copyFrame(frame []byte, h *wire.Header) error {
	large := len(frame) > maxPooledFrame
	if !large || r.into == nil {
		if large {
			r.frame = r.conn.ep.buffers.get(len(frame))
		}
		r.frame = append(r.frame[:0], frame...)
		return nil
	}
	body, err := wire.Parse(frame, h)
	if err != nil {
		return err
	}
	r.frame = append(r.frame[:0], frame[:len(frame)-len(body)]...)
	r.body = append((*r.into)[:0], body...)
	return nil
}

// maxReasonText limits how much of a goaway's text is kept, in bytes.
const maxReasonText = 200

// printable sanitizes a peer's text for logs: it keeps up to maxReasonText printable ASCII
// characters.
func printable(b []byte) string {
	clean := make([]byte, 0, min(len(b), maxReasonText))
	for _, ch := range b {
		if len(clean) == maxReasonText {
			break
		}
		if ch >= ' ' && ch <= '~' {
			clean = append(clean, ch)
		}
	}
	return string(clean)
}
