package rpc

import (
	"bytes"
	"errors"
	"slices"

	"github.com/meshnode/meshnode/transport/wire"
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
		size, _, err := wire.ScanHead(b[pos:])
		if err != nil {
			break
		}
		head := size
		switch c := b[pos]; {
		case c >= 0xc7 && c <= 0xc9: // a length and a type byte follow
			head = 2 + 1<<(c-0xc7)
		case c >= 0xd4 && c <= 0xd8: // only a type byte follows
			head = 2
		}
		if head < size {
			payloads = append(payloads, pos+head)
		}
		pos += size
	}
	return payloads
}
