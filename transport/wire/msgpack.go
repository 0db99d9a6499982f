package wire

import (
	"encoding/binary"
	"errors"
	"math"
)

// Errors of the parsers. They are returned unwrapped, so == works. Callers that know the context
// wrap them.
var (
	// ErrTruncated means that the input ends within a value.
	ErrTruncated = errors.New("wire: truncated input")
	// ErrMalformed means that a value has the wrong type or range, or an array the wrong length.
	ErrMalformed = errors.New("wire: malformed input")
	// ErrTooDeep means that arrays and maps are nested deeper than the limit.
	ErrTooDeep  = errors.New("wire: nested too deep")
	ErrTrailing = errors.New("wire: bytes after the end of the value")
	// ErrLength means that a declared length exceeds the rest of the input.
	ErrLength      = errors.New("wire: declared length exceeds the input")
	ErrUnknownKind = errors.New("wire: unknown frame kind")
	// ErrHeaderTooLarge means that the header exceeds MaxHeader bytes or MaxPairs user pairs.
	ErrHeaderTooLarge = errors.New("wire: frame header too large")
)

// AppendUint appends u in the shortest form of msgpack.
func AppendUint(dst []byte, u uint64) []byte {
	switch {
	case u < 1<<7:
		return append(dst, byte(u))
	case u < 1<<8:
		return append(dst, 0xcc, byte(u))
	case u < 1<<16:
		return append(dst, 0xcd, byte(u>>8), byte(u))
	case u < 1<<32:
		return append(dst, 0xce, byte(u>>24), byte(u>>16), byte(u>>8), byte(u))
	}
	return binary.BigEndian.AppendUint64(append(dst, 0xcf), u)
}

// AppendInt appends v in the shortest form of msgpack.
func AppendInt(dst []byte, v int64) []byte {
	switch {
	case v >= 0:
		return AppendUint(dst, uint64(v))
	case v >= -32:
		return append(dst, byte(v))
	case v >= math.MinInt8:
		return append(dst, 0xd0, byte(v))
	case v >= math.MinInt16:
		return append(dst, 0xd1, byte(v>>8), byte(v))
	case v >= math.MinInt32:
		return binary.BigEndian.AppendUint32(append(dst, 0xd2), uint32(v))
	}
	return binary.BigEndian.AppendUint64(append(dst, 0xd3), uint64(v))
}

func AppendFloat64(dst []byte, f float64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, 0xcb), math.Float64bits(f))
}

func AppendStr(dst []byte, s string) []byte {
	return append(appendStrHeader(dst, len(s)), s...)
}

func appendStrHeader(dst []byte, n int) []byte {
	switch {
	case n < 32:
		return append(dst, 0xa0|byte(n))
	case n < 1<<8:
		return append(dst, 0xd9, byte(n))
	case n < 1<<16:
		return append(dst, 0xda, byte(n>>8), byte(n))
	}
	return binary.BigEndian.AppendUint32(append(dst, 0xdb), uint32(n))
}

func AppendMapHeader(dst []byte, n int) []byte {
	if n < 16 {
		return append(dst, 0x80|byte(n))
	}
	if n < 1<<16 {
		return append(dst, 0xde, byte(n>>8), byte(n))
	}
	return binary.BigEndian.AppendUint32(append(dst, 0xdf), uint32(n))
}

func AppendArrayHeader(dst []byte, n int) []byte {
	if n < 16 {
		return append(dst, 0x90|byte(n))
	}
	if n < 1<<16 {
		return append(dst, 0xdc, byte(n>>8), byte(n))
	}
	return binary.BigEndian.AppendUint32(append(dst, 0xdd), uint32(n))
}

// cursor reads msgpack values one after the other. It keeps its first error, and every later read
// fails too. So one check after several reads is enough.
//
// Invariant: once err is set, no input is left. So reads need not look at err.
type cursor struct {
	buf []byte
	pos int
	err error
}

func (c *cursor) fail(err error) {
	if c.err == nil {
		c.err = err
		c.pos = len(c.buf)
	}
}

// next returns the next n bytes, or nil if the cursor has failed.
func (c *cursor) next(n int) []byte {
	if n < 0 || len(c.buf)-c.pos < n || c.err != nil {
		c.fail(ErrTruncated)
		return nil
	}
	b := c.buf[c.pos : c.pos+n : c.pos+n] // an append must not overwrite the next field
	c.pos += n
	return b
}

func (c *cursor) byte() byte {
	if uint(c.pos) >= uint(len(c.buf)) {
		c.fail(ErrTruncated)
		return 0
	}
	b := c.buf[c.pos]
	c.pos++
	return b
}

// be reads an unsigned big-endian integer of n bytes (1, 2, 4 or 8).
func (c *cursor) be(n int) uint64 {
	if rest := c.buf[c.pos:]; len(rest) >= 8 { // one load for any n
		c.pos += n
		return binary.BigEndian.Uint64(rest) >> ((64 - 8*n) & 63)
	}
	var u uint64
	for _, b := range c.next(n) {
		u = u<<8 | uint64(b)
	}
	return u
}

// accept reads the next byte if it is b, and reports whether it was.
func (c *cursor) accept(b byte) bool {
	if uint(c.pos) < uint(len(c.buf)) && c.buf[c.pos] == b {
		c.pos++
		return true
	}
	return false
}

// uint reads a non-negative integer in any form of msgpack.
func (c *cursor) uint() uint64 {
	b := c.byte()
	if b < 0x80 {
		return uint64(b)
	}
	switch b {
	case 0xcc, 0xcd, 0xce, 0xcf:
		return c.be(1 << (b & 3))
	case 0xd0, 0xd1, 0xd2, 0xd3:
		width := 1 << (b & 3)
		u := c.be(width)
		if u>>(8*width-1) == 0 {
			return u
		}
	}
	c.fail(ErrMalformed)
	return 0
}

// str reads a string or binary value. The result aliases the input.
func (c *cursor) str() []byte {
	b := c.byte()
	switch {
	case b&0xe0 == 0xa0:
		return c.next(int(b & 0x1f))
	case b == 0xc4 || b == 0xd9:
		return c.next(int(c.be(1)))
	case b == 0xc5 || b == 0xda:
		return c.next(int(c.be(2)))
	case b == 0xc6 || b == 0xdb:
		return c.next(int(c.be(4)))
	}
	c.fail(ErrMalformed)
	return nil
}

// array reads the header of an array and returns its length.
func (c *cursor) array() int {
	b := c.byte()
	switch {
	case b&0xf0 == 0x90:
		return int(b & 0x0f)
	case b == 0xdc:
		return int(c.be(2))
	case b == 0xdd:
		return int(min(c.be(4), math.MaxInt32))
	}
	c.fail(ErrMalformed)
	return 0
}

// mapping reads the header of a map and returns its number of pairs.
func (c *cursor) mapping() int {
	b := c.byte()
	switch {
	case b&0xf0 == 0x80:
		return int(b & 0x0f)
	case b == 0xde:
		return int(c.be(2))
	case b == 0xdf:
		return int(min(c.be(4), math.MaxInt32))
	}
	c.fail(ErrMalformed)
	return 0
}

// isStr reports whether the next value is a string or binary value.
func (c *cursor) isStr() bool {
	if c.pos >= len(c.buf) {
		return false
	}
	b := c.buf[c.pos]
	return b >= 0xa0 && (b < 0xc0 || (b >= 0xc4 && b <= 0xc6) || (b >= 0xd9 && b <= 0xdb))
}

func (c *cursor) skip() { c.value(headerDepth) }
