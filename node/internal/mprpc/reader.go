package mprpc

import (
	"io"

	"github.com/meshnode/meshnode/transport/wire"
)

const (
	// initialReadBuffer is the initial size of each connection's read buffer, in bytes.
	initialReadBuffer = 4 << 10
	// maxIdleReadBuffer is the size of the largest read buffer that is kept between messages.
	maxIdleReadBuffer = 64 << 10
	// envelopeDepth is the nesting that a message adds to its request: the message array and
	// params.
	envelopeDepth = 2
)

// messageReader splits a byte stream into messages. Messages have no length prefix, so the bytes
// are scanned as they arrive, each once.
//
// Invariant: buf[from:to] was read but not returned yet, and scan has seen a prefix of it. from is
// always the start of a message.
type messageReader struct {
	src      io.Reader
	limit    int
	hold     func(bytes int) bool // reserves memory; a negative number releases it
	buf      []byte
	from, to int
	scan     wire.Scanner
}

func newMessageReader(src io.Reader, limit int, hold func(int) bool) *messageReader {
	in := &messageReader{src: src, limit: limit, hold: hold, buf: make([]byte, initialReadBuffer)}
	in.scan.Reset(limit, wire.MaxBodyDepth+envelopeDepth)
	return in
}

// next returns the next message that has arrived completely, or nil. The message is valid until
// fill. If the bytes are not msgpack or exceed a limit, the error is that of package wire.
func (in *messageReader) next() ([]byte, error) {
	n, err := in.scan.Next(in.buf[in.from:in.to])
	if n == 0 || err != nil {
		return nil, err
	}
	msg := in.buf[in.from : in.from+n : in.from+n]
	in.from += n
	in.scan.Reset(in.limit, wire.MaxBodyDepth+envelopeDepth)
	return msg, nil
}

// partial reports whether an incomplete message is buffered.
func (in *messageReader) partial() bool { return in.from < in.to }

// fill reads once from the stream. If necessary, it enlarges the buffer first, to at most twice the
// bytes that have arrived, whatever length a message declares. Errors are those of the stream, and
// errOverloaded.
func (in *messageReader) fill() (int, error) {
	if in.from == in.to {
		in.from, in.to = 0, 0
		in.resize(initialReadBuffer, len(in.buf) > maxIdleReadBuffer)
	}
	if in.to == len(in.buf) && in.from > 0 {
		in.to = copy(in.buf, in.buf[in.from:in.to])
		in.from = 0
	}
	// The buffer holds less than one message, and so less than the limit.
	if in.to == len(in.buf) && !in.resize(min(2*in.to, max(in.limit, initialReadBuffer)), true) {
		return 0, errOverloaded
	}
	n, err := in.src.Read(in.buf[in.to:])
	in.to += n
	return n, err
}

// resize replaces the buffer if wanted is true and the memory can be reserved. It reports whether
// it did.
func (in *messageReader) resize(size int, wanted bool) bool {
	if !wanted || !in.hold(size-len(in.buf)) {
		return false
	}
	next := make([]byte, size)
	in.to = copy(next, in.buf[in.from:in.to])
	in.from, in.buf = 0, next
	return true
}
