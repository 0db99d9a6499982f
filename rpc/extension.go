package rpc

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
)

// errExtension reports an extension value in a position where the decoder would misread its
// payload.
var errExtension = errors.New("rpc: misplaced extension value")

// maxPooledPayloads is the largest capacity of extensionGuard.payloads with which a decoder is
// pooled.
const maxPooledPayloads = 1 << 10

// extensionGuard is the decoder's input. It works around a flaw in the msgpack library: where the
// decoder expects a map, it skips an extension header and parses the unvalidated payload as a map.
// Legitimate payloads are read in bulk, so extensionGuard fails any single-byte read at the start
// of a payload.
type extensionGuard struct {
	bytes.Reader
	payloads []int // offsets at which the payloads of extension values begin, ascending
}

// ReadByte implements io.ByteReader. It fails at the first byte of an extension value's payload.
func (r *extensionGuard) ReadByte() (byte, error) {
	if len(r.payloads) > 0 {
		if _, found := slices.BinarySearch(r.payloads, int(r.Size())-r.Len()); found {
			return 0, errExtension
		}
	}
	return r.Reader.ReadByte()
}

// extensions appends to payloads the offsets in b at which the payloads of extension values begin.
// It skips empty payloads. b must have passed wire.Scan.
func extensions(payloads []int, b []byte) []int {
	for pos := 0; pos < len(b); {
		head, payload := headerSize(b[pos:])
		if c := b[pos]; payload > 0 && (c >= 0xc7 && c <= 0xc9 || c >= 0xd4 && c <= 0xd8) {
			payloads = append(payloads, pos+head)
		}
		pos += head + payload
	}
	return payloads
}

// headerSize returns the lengths in bytes of the msgpack header at the start of b and of its
// payload. Only strings, binary and extension values have a payload; the elements of arrays and
// maps have their own headers.
func headerSize(b []byte) (head, payload int) {
	switch c := b[0]; {
	case c >= 0xa0 && c < 0xc0: // short str
		return 1, int(c & 0x1f)
	case c < 0xc4 || c >= 0xe0: // small numbers, arrays and maps; nil and bools
		return 1, 0
	case c <= 0xc6: // bin
		return readLength(b, 1<<(c-0xc4))
	case c <= 0xc9: // ext: a type byte follows the length
		head, payload = readLength(b, 1<<(c-0xc7))
		return head + 1, payload
	case c <= 0xcb: // float
		return 1 + 4<<(c-0xca), 0
	case c <= 0xcf: // uint
		return 1 + 1<<(c-0xcc), 0
	case c <= 0xd3: // int
		return 1 + 1<<(c-0xd0), 0
	case c <= 0xd8: // ext of fixed length
		return 2, 1 << (c - 0xd4)
	case c <= 0xdb: // str
		return readLength(b, 1<<(c-0xd9))
	case c <= 0xdd: // array
		return 1 + 2<<(c-0xdc), 0
	default: // map
		return 1 + 2<<(c-0xde), 0
	}
}

// readLength returns the header and payload lengths of a value whose type byte is followed by a
// length field of width bytes.
func readLength(b []byte, width int) (head, payload int) {
	switch width {
	case 1:
		payload = int(b[1])
	case 2:
		payload = int(binary.BigEndian.Uint16(b[1:]))
	default:
		payload = int(binary.BigEndian.Uint32(b[1:]))
	}
	return 1 + width, payload
}
