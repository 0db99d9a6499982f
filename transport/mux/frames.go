package mux

import (
	"io"

	"github.com/meshnode/meshnode/internal/base/bufpool"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

const (
	// minReadBuffer is the size of an idle connection's read buffer, in bytes.
	minReadBuffer = 1 << 10
	// usualReadBuffer holds a chunk with a usual header, and is a size class of package bufpool.
	usualReadBuffer = 68 << 10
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

// next returns the next frame without its length prefix. It is valid until the following call, unless takeBuffer takes it.
//
// Errors are ErrFrameTooLarge, io.EOF between frames, io.ErrUnexpectedEOF inside one, and read
// errors. After a read timeout, next may be called again.
func (f *frameReader) next() (frame []byte, err error) {
	if f.end-f.pos < wire.Prefix { // Most frames are already buffered, and need no call of fill.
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
		f.makeRoom(n)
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
// fast or the frame is large, so it doubles the buffer. That exceeds usualReadBuffer only if the needed bytes do.
func (f *frameReader) makeRoom(needed int) {
	limit := usualReadBuffer
	if needed > limit {
		limit = maxReadBuffer
	}
	if f.end == len(f.buf) && len(f.buf) < limit {
		bigger := make([]byte, min(max(2*len(f.buf), minReadBuffer), limit))
		f.end = copy(bigger, f.buf[f.pos:f.end])
		f.buf, f.pos = bigger, 0
		return
	}
	if f.pos > 0 {
		f.end = copy(f.buf, f.buf[f.pos:f.end])
		f.pos = 0
	}
}

// minTakenFrame is the smallest frame, in bytes, that may keep the read buffer. Smaller ones would waste most of it.
const minTakenFrame = 48 << 10

// takeBuffer gives up the buffer that holds frame, the latest result of next or its end, and continues in one from the pool. That spares
// a large frame its copy. The result ends with frame. takeBuffer returns nil if the frame is small or fills less than half of the buffer,
// or if many bytes follow it.
func (f *frameReader) takeBuffer(frame []byte) (buffer []byte) {
	rest := f.buf[f.pos:f.end]
	if len(frame) < max(minTakenFrame, cap(f.buf)/2) || len(rest) > len(frame)/2 {
		return nil
	}
	buffer = f.buf[:f.pos]
	f.buf = bufpool.Get(max(wire.Prefix+len(frame), usualReadBuffer))
	f.buf = f.buf[:cap(f.buf)]
	f.pos = 0
	f.end = copy(f.buf, rest)
	return buffer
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
