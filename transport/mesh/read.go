package mesh

import (
	"errors"
	"io"
	"os"
	"runtime"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

const (
	// minReadBuffer is the read buffer that an idle connection keeps, in bytes.
	minReadBuffer = 1 << 10
	// maxReadBuffer is large enough for the largest frame, in bytes.
	maxReadBuffer = wire.Prefix + wire.MaxFrame
)

// frameReader splits a stream into frames. Its buffer grows only as data arrives, so declaring a
// large frame costs no memory.
type frameReader struct {
	r     io.Reader
	limit int // largest frame without its length prefix, in bytes; at most wire.MaxFrame
	buf   []byte
	pos   int // start of the unread bytes
	end   int // end of the unread bytes
}

// ready reports whether a whole frame is buffered, so that next will not block.
func (f *frameReader) ready() bool {
	have := f.end - f.pos
	return have >= wire.Prefix && have-wire.Prefix >= wire.Length(f.buf[f.pos:])
}

// next returns the next frame without its length prefix. It is valid until the following call.
//
// Errors are ErrFrameTooLarge, io.EOF between frames, io.ErrUnexpectedEOF inside one, and those of
// the stream. After an error of the stream, next may be called again if the stream continues.
func (f *frameReader) next() (frame []byte, err error) {
	if f.end-f.pos < wire.Prefix { // most frames are there already, and need no call of fill
		if err := f.fill(wire.Prefix); err != nil {
			return nil, err
		}
	}
	n := wire.Length(f.buf[f.pos:])
	if n > f.limit {
		return nil, ErrFrameTooLarge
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
	}
	return nil
}

// makeRoom makes room behind the unread bytes. It doubles the buffer if it is full, because the
// stream is then fast or the frame long.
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

// releaseBuffers replaces a large buffer that is empty with a small one.
func (f *frameReader) releaseBuffers() {
	if f.pos == f.end && len(f.buf) > minReadBuffer {
		f.buf, f.pos, f.end = make([]byte, minReadBuffer), 0, 0
	}
}

func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// readLoop reads and dispatches frames until the stream ends or the peer breaks the protocol.
func (c *Conn) readLoop(f *frameReader) error {
	for {
		if !f.ready() {
			if err := c.beforeRead(); err != nil {
				return err
			}
		}
		frame, err := f.next()
		if err != nil && errors.Is(err, os.ErrDeadlineExceeded) { // maintain woke the reader
			f.releaseBuffers()
			_ = c.nc.SetReadDeadline(time.Time{})
			c.life.readBuffer.Store(int64(len(f.buf)))
			continue
		}
		if err == nil {
			c.afterRead(f)
			err = c.dispatch(frame)
		} else if err != ErrFrameTooLarge {
			return err
		}
		if err != nil {
			c.protocolError(err)
			return err
		}
	}
}

// beforeRead does the reader's work that must be done before it may block.
func (c *Conn) beforeRead() error {
	c.reader.inBatch = false
	c.busy.Store(false)
	if c.reader.used {
		c.reader.used = false
		c.life.active.Store(c.ep.tick.Load())
	}
	if c.reader.inline {
		c.reader.inline = false
		if c.inCalls.inlineDone() {
			c.left()
		}
	}
	err := c.out.flushByReader()
	// Let the goroutines that we woke run now, not after we find that there is nothing to read.
	// With one call at a time, this also keeps both ends on one thread. Otherwise each end would
	// have to wake the other's thread, which costs a quarter of the round trip.
	runtime.Gosched()
	return err
}

// afterRead records that a batch of frames has arrived.
func (c *Conn) afterRead(f *frameReader) {
	if c.reader.inBatch {
		return
	}
	c.reader.inBatch = true
	c.busy.Store(f.ready())
	c.reader.now = time.Now()
	c.life.heard.Store(c.ep.tick.Load())
	// heard must grow with every read, even if a coarse clock shows the same time for two of them.
	c.reader.heard = max(int64(c.reader.now.Sub(c.ep.start)), c.reader.heard+1)
	c.life.heardAt.Store(c.reader.heard)
	c.out.unanswered.Store(0)
	c.life.readBuffer.Store(int64(len(f.buf)))
}

// dispatch handles one frame.
func (c *Conn) dispatch(frame []byte) error {
	kind, err := wire.PeekKind(frame)
	if err != nil {
		return err
	}
	switch kind {
	case wire.KindReply:
		return c.deliver(frame)
	case wire.KindCall, wire.KindNotify, wire.KindOpen:
		return c.accept(frame)
	}
	h := &c.reader.head
	body, err := wire.Parse(frame, h)
	if err != nil {
		return err
	}
	switch kind {
	case wire.KindData:
		return c.data(h, body)
	case wire.KindHalfClose:
		return c.halfClosed(h.ID)
	case wire.KindWindow:
		return c.windowFrame(h.ID, h.Code)
	case wire.KindCancel:
		c.cancelled(h.ID, h.Code)
	case wire.KindPing:
		return c.pinged(h.Code)
	case wire.KindPong:
		c.pings.pong(h.Code)
	case wire.KindGoAway:
		said := reason(h.Code).err(printable(body))
		said.By = c.peer.Name
		c.gone(h.ID, said)
	default:
		return ErrUnexpectedFrame
	}
	return nil
}

// deliver passes a reply to its caller, which parses it.
func (c *Conn) deliver(frame []byte) error {
	id, err := wire.PeekID(frame)
	if err != nil {
		return err
	}
	r, known := c.outCalls.take(id)
	if r == nil {
		if !known {
			return ErrUnexpectedFrame
		}
		c.ep.stats.add(RepliesUnexpected, 1)
		return nil
	}
	c.reader.used = true
	if err := r.keep(frame, &c.reader.head); err != nil {
		r.finish(&CallError{Err: errors.Join(ErrProtocol, err)})
		return err
	}
	r.finish(nil)
	if c.goaway.Load() {
		c.left()
	}
	return nil
}

// keep copies a reply's frame. A longer body gets memory of its own, so that the caller can keep
// it.
func (r *Reply) keep(frame []byte, h *wire.Header) error {
	if len(frame) <= keepFrame {
		r.frame = append(r.frame[:0], frame...)
		return nil
	}
	body, err := wire.Parse(frame, h)
	if err != nil {
		return err
	}
	r.frame = append(r.frame[:0], frame[:len(frame)-len(body)]...)
	if r.into != nil {
		r.body = append((*r.into)[:0], body...)
	} else {
		r.body = append([]byte(nil), body...)
	}
	return nil
}

// maxReasonText bounds how much of a peer's text is repeated, in bytes.
const maxReasonText = 200

// printable returns the printable ASCII characters of a peer's text, cut to maxReasonText so that
// it fits into a log line.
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
