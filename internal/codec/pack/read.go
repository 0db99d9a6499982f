package pack

import (
	"encoding/binary"
	"unsafe"

	"github.com/meshnode/meshnode/transport/wire"
)

const (
	maxSharedString = 256     // the longest string, in bytes, that shares an allocation with others
	minArena        = 64      // bytes of the first shared allocation; each further one is twice as large
	maxArena        = 4 << 10 // the largest shared allocation; any one of its strings keeps it alive
)

// reader holds the state of one Decode.
//
// Invariants:
//   - pos <= len(buf).
//   - depth is the number of open arrays and maps, not counting empty ones.
//   - pending is the number of values still to be read in open arrays and maps whose memory is
//     already allocated. Each needs at least one input byte, which bounds declared lengths.
//   - Memory is charged to budget before it is allocated, because one input byte may decode into a
//     large struct. Strings and byte slices are not charged.
//   - arena[:len(arena)] backs decoded strings and byte slices, and is never written again.
type reader struct {
	buf       []byte
	rules     Rules
	pos       int
	customPos int // offset of the latest value passed to user code
	depth     int
	maxDepth  int
	types     *Types
	pending   int
	budget    int64 // bytes of memory that may still be allocated; negative if the limit is exceeded
	arena     []byte
	arenaSize int // size of the latest arena
}

func (r *reader) end() error {
	if r.pos != len(r.buf) {
		return wire.ErrTrailing
	}
	return nil
}

func (r *reader) code() (byte, error) {
	if r.pos >= len(r.buf) {
		return 0, wire.ErrTruncated
	}
	c := r.buf[r.pos]
	r.pos++
	return c, nil
}

// next returns the next n bytes of input.
func (r *reader) next(n int) ([]byte, error) {
	if n > len(r.buf)-r.pos {
		return nil, wire.ErrTruncated
	}
	b := r.buf[r.pos : r.pos+n]
	r.pos += n
	return b, nil
}

// unsigned reads a big-endian number of width bytes: 1, 2, 4 or 8.
func (r *reader) unsigned(width int) (uint64, error) {
	b, err := r.next(width)
	if err != nil {
		return 0, err
	}
	switch width {
	case 1:
		return uint64(b[0]), nil
	case 2:
		return uint64(binary.BigEndian.Uint16(b)), nil
	case 4:
		return uint64(binary.BigEndian.Uint32(b)), nil
	}
	return binary.BigEndian.Uint64(b), nil
}

func (r *reader) bool() (bool, error) {
	c, err := r.code()
	if err != nil {
		return false, err
	}
	switch c {
	case 0xc3:
		return true, nil
	case 0xc0, 0xc2:
		return false, nil
	}
	return false, typeError(c, "a bool")
}

// text reads a string or binary. The result is a part of the input. It is nil for nil, but not for
// an empty string.
func (r *reader) text() ([]byte, error) {
	c, err := r.code()
	if err != nil {
		return nil, err
	}
	var n uint64
	switch {
	case c >= 0xa0 && c < 0xc0:
		n = uint64(c & 0x1f)
	case c == 0xc0:
		return nil, nil
	case c >= 0xc4 && c <= 0xc6:
		n, err = r.unsigned(1 << (c - 0xc4))
	case c >= 0xd9 && c <= 0xdb:
		n, err = r.unsigned(1 << (c - 0xd9))
	default:
		err = typeError(c, "a string or binary")
	}
	if err != nil {
		return nil, err
	}
	if n > uint64(len(r.buf)-r.pos) {
		return nil, wire.ErrTruncated
	}
	return r.next(int(n))
}

// string reads a string. The result does not refer to the input.
func (r *reader) string() (string, error) {
	b, err := r.text()
	if len(b) == 0 {
		return "", err
	}
	b = r.clone(b)
	return unsafe.String(&b[0], len(b)), nil
}

// clone returns a copy of b. Small copies share an arena, with capacities capped so that append
// cannot overwrite a neighbor.
func (r *reader) clone(b []byte) []byte {
	if len(b) > cap(r.arena)-len(r.arena) {
		if len(b) > maxSharedString {
			c := make([]byte, len(b))
			copy(c, b)
			return c
		}
		r.arenaSize = max(minArena, min(2*r.arenaSize, maxArena))
		size := max(r.arenaSize, len(b))
		// The remaining input cannot need more than its own length.
		r.arena = make([]byte, 0, min(size, len(b)+len(r.buf)-r.pos))
	}
	at := len(r.arena)
	r.arena = append(r.arena, b...)
	return r.arena[at:len(r.arena):len(r.arena)]
}

// skip skips a value of any kind. The value must still be valid.
func (r *reader) skip() error {
	n, err := wire.Skip(r.buf[r.pos:], r.maxDepth-r.depth)
	r.pos += n
	return err
}

// nilLen is the length of a nil array or map.
const nilLen = -1

// array reads an array header and returns the number of elements, or nilLen for nil.
func (r *reader) array() (int, error) {
	c, err := r.code()
	if err != nil {
		return 0, err
	}
	return r.arrayOf(c, "an array")
}

func (r *reader) arrayOf(c byte, want string) (int, error) {
	switch {
	case c >= 0x90 && c < 0xa0:
		return r.checkLen(uint64(c&0x0f), 1)
	case c == 0xc0:
		return nilLen, nil
	case c == 0xdc || c == 0xdd:
		n, err := r.unsigned(2 << (c - 0xdc))
		if err != nil {
			return 0, err
		}
		return r.checkLen(n, 1)
	}
	return 0, typeError(c, want)
}

// mapping reads a map header and returns the number of pairs, or nilLen for nil.
func (r *reader) mapping() (int, error) {
	c, err := r.code()
	if err != nil {
		return 0, err
	}
	if !isMap(c) && c != 0xc0 {
		return 0, typeError(c, "a map")
	}
	return r.mappingOf(c)
}

func isMap(c byte) bool { return c >= 0x80 && c < 0x90 || c == 0xde || c == 0xdf }

// mappingOf is mapping after the type byte c, that of a map or nil, has been read.
func (r *reader) mappingOf(c byte) (int, error) {
	switch c {
	case 0xc0:
		return nilLen, nil
	case 0xde, 0xdf:
		n, err := r.unsigned(2 << (c - 0xde))
		if err != nil {
			return 0, err
		}
		return r.checkLen(n, 2)
	}
	return r.checkLen(uint64(c&0x0f), 2)
}

// checkLen returns n if the remaining input can hold n elements, at one byte for each of their
// values. values is 1 for arrays and 2 for maps.
func (r *reader) checkLen(n, values uint64) (int, error) {
	if rest := len(r.buf) - r.pos - r.pending; rest < 0 || n*values > uint64(rest) {
		return 0, wire.ErrLength
	}
	return int(n), nil
}
