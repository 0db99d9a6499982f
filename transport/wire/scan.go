package wire

import (
	"encoding/binary"
	"errors"
	"math"
)

// MaxDepth is the deepest nesting of arrays and maps that Scan can accept.
const MaxDepth = 128

// headerDepth is the deepest nesting of header values that Parse skips.
const headerDepth = 8

// Scan checks that b is exactly one well-formed msgpack value. Its arrays and maps may nest at most
// maxDepth deep, not counting empty ones. Declared lengths must be covered by the bytes that
// follow: at least n for an array of n elements, and 2n for a map of n pairs.
//
// After Scan, a decoder that allocates from declared lengths is safe: it allocates at most len(b)
// elements in one array. Scan does not look into the payloads of extensions. The caller must keep a
// decoder from reading a payload as a value.
//
// Errors: ErrTruncated, ErrLength, ErrTooDeep, ErrTrailing, ErrMalformed (for 0xc1, the only byte
// that msgpack never uses).
func Scan(b []byte, maxDepth int) error {
	n, err := Skip(b, maxDepth)
	if err != nil {
		return err
	}
	if n != len(b) {
		return ErrTrailing
	}
	return nil
}

// Skip returns the length of the value at the start of b. It applies the same limits as Scan, but
// ignores what follows the value.
func Skip(b []byte, maxDepth int) (int, error) {
	return scanValue(b, max(0, min(maxDepth, MaxDepth)))
}

// scanValue returns the length of the value at the start of b. It keeps an explicit stack of the
// values remaining in each open container, so that malicious input cannot overflow the goroutine's
// stack.
func scanValue(b []byte, maxDepth int) (int, error) {
	var open [MaxDepth + 1]uint32 // small, because each call clears it
	depth, pos := 0, 0
	open[0] = 1
	for {
		for open[depth] == 0 {
			if depth == 0 {
				return pos, nil
			}
			depth--
		}
		open[depth]--
		size, children, err := ScanHead(b[pos:])
		if err != nil {
			return 0, err
		}
		if size > len(b)-pos {
			return 0, ErrTruncated
		}
		pos += size
		if children == 0 {
			continue
		}
		if children > len(b)-pos {
			return 0, ErrLength
		}
		if depth == maxDepth {
			return 0, ErrTooDeep
		}
		depth++
		open[depth] = uint32(children) // at most len(b)
	}
}

// ScanHead reads the header of one value. size is the length of the value in bytes without its
// children. children is the number of values inside it, where each pair of a map counts as two.
func ScanHead(b []byte) (size, children int, err error) {
	if len(b) == 0 {
		return 0, 0, ErrTruncated
	}
	switch c := b[0]; {
	case c < 0x80 || c >= 0xe0 || c == 0xc0 || c == 0xc2 || c == 0xc3:
		return 1, 0, nil
	case c < 0x90:
		return 1, 2 * int(c&0x0f), nil
	case c < 0xa0:
		return 1, int(c & 0x0f), nil
	case c < 0xc0:
		return 1 + int(c&0x1f), 0, nil
	default:
		return scanWide(c, b[1:])
	}
}

// scanWide reads the headers of types 0xc1 to 0xdf. rest is what follows the type byte.
func scanWide(c byte, rest []byte) (size, children int, err error) {
	switch {
	case c >= 0xc4 && c <= 0xc6: // bin 8, 16, 32
		n, w, err := length(rest, 1<<(c-0xc4))
		return 1 + w + n, 0, err
	case c >= 0xc7 && c <= 0xc9: // ext 8, 16, 32: one more byte for the type
		n, w, err := length(rest, 1<<(c-0xc7))
		return 2 + w + n, 0, err
	case c == 0xca || c == 0xcb: // float 32, 64
		return 1 + 4<<(c-0xca), 0, nil
	case c >= 0xcc && c <= 0xcf: // uint
		return 1 + 1<<(c-0xcc), 0, nil
	case c >= 0xd0 && c <= 0xd3: // int
		return 1 + 1<<(c-0xd0), 0, nil
	case c >= 0xd4 && c <= 0xd8: // fixext
		return 2 + 1<<(c-0xd4), 0, nil
	case c >= 0xd9 && c <= 0xdb: // str
		n, w, err := length(rest, 1<<(c-0xd9))
		return 1 + w + n, 0, err
	case c == 0xdc || c == 0xdd: // array
		n, w, err := length(rest, 2<<(c-0xdc))
		return 1 + w, n, err
	case c == 0xde || c == 0xdf: // map
		n, w, err := length(rest, 2<<(c-0xde))
		return 1 + w, 2 * n, err
	}
	return 0, 0, ErrMalformed
}

// length reads a big-endian length of w bytes.
func length(b []byte, w int) (n, width int, err error) {
	if len(b) < w {
		return 0, 0, ErrTruncated
	}
	switch w {
	case 1:
		return int(b[0]), 1, nil
	case 2:
		return int(binary.BigEndian.Uint16(b)), 2, nil
	}
	u := binary.BigEndian.Uint32(b)
	if uint64(u) > math.MaxInt/4 { // could overflow a 32-bit int, and no input is that long
		return 0, 0, ErrLength
	}
	return int(u), 4, nil
}

// ErrTooLarge means that the declared length of a value exceeds the limit.
var ErrTooLarge = errors.New("wire: value exceeds the limit")

// Scanner finds the end of one msgpack value in a stream without length prefixes. Call Next again
// as bytes arrive. It continues where it stopped, so the total time is linear in the length of the
// value, however small the pieces are. A value whose declared lengths exceed the limit is rejected
// before its bytes arrive.
//
// Invariant: pos is where the next header begins. pending is the number of headers still to come.
// open[1:depth+1] says how many of them belong to each open container, and open[0] how many to the
// stream.
//
// Call Reset before use.
type Scanner struct {
	limit    int
	maxDepth int
	pos      int
	pending  int
	depth    int
	open     [MaxDepth + 1]uint32
}

// Reset prepares for the next value. The value may have at most limit bytes and nest at most
// maxDepth arrays and maps, not counting empty ones. maxDepth is capped at MaxDepth.
func (s *Scanner) Reset(limit, maxDepth int) {
	s.limit = limit
	s.maxDepth = max(0, min(maxDepth, MaxDepth))
	s.pos = 0
	s.pending = 1
	s.depth = 0
	s.open[0] = 1
}

// Next returns the length of the value if b holds all of it, and 0 otherwise. b must begin where
// the value does. After 0, call Next again with more bytes. Errors: ErrTooLarge, ErrTooDeep,
// ErrMalformed, and ErrLength for a length that could overflow an int.
func (s *Scanner) Next(b []byte) (int, error) {
	for s.pending > 0 {
		if s.pos >= len(b) {
			return 0, s.checkLimit(len(b))
		}
		size, children, err := ScanHead(b[s.pos:])
		if err == ErrTruncated { // the rest of the header is still to come
			return 0, s.checkLimit(len(b))
		}
		if err != nil {
			return 0, err
		}
		if err := s.consume(size, children); err != nil {
			return 0, err
		}
	}
	if s.pos > len(b) {
		return 0, nil
	}
	return s.pos, nil
}

// checkLimit returns ErrTooLarge if an incomplete value, with seen bytes so far, cannot fit.
func (s *Scanner) checkLimit(seen int) error {
	if seen >= s.limit {
		return ErrTooLarge
	}
	return nil
}

// consume advances past a value's own size bytes, and expects its children nested values next.
func (s *Scanner) consume(size, children int) error {
	if size > s.limit || children > s.limit {
		return ErrTooLarge
	}
	s.pos += size
	s.pending += children - 1
	s.open[s.depth]--
	if s.pos+s.pending > s.limit { // each header takes at least one byte
		return ErrTooLarge
	}
	if children > 0 {
		if s.depth == s.maxDepth {
			return ErrTooDeep
		}
		s.depth++
		s.open[s.depth] = uint32(children) // at most limit
	}
	for s.depth > 0 && s.open[s.depth] == 0 {
		s.depth--
	}
	return nil
}
