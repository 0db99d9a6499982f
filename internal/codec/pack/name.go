package pack

import (
	"encoding/binary"

	"github.com/meshnode/meshnode/transport/wire"
)

// wordBytes is the size of a uint64.
const wordBytes = 8

// encodedName is the msgpack encoding of a field name. Copying or comparing a few bytes costs a
// call into the runtime, so a name that fits into 8 bytes is also kept as a uint64.
//
// Invariant: if mask is not 0, word holds text in little-endian order, and mask covers exactly
// those bytes.
type encodedName struct {
	text       string
	word, mask uint64
}

func encodeName(name string) encodedName {
	text := wire.AppendStr(make([]byte, 0, wordBytes), name)
	h := encodedName{text: string(text)}
	if len(text) <= wordBytes {
		h.word = binary.LittleEndian.Uint64(text[:wordBytes])
		h.mask = ^uint64(0) >> (8 * (wordBytes - len(text)))
	}
	return h
}

// append appends the encoded name. It may overwrite spare capacity of dst beyond it.
func (h *encodedName) append(dst []byte) []byte {
	if spare := dst[len(dst):cap(dst)]; len(spare) >= wordBytes && h.mask != 0 {
		binary.LittleEndian.PutUint64(spare, h.word)
		return dst[:len(dst)+len(h.text)]
	}
	return append(dst, h.text...)
}

// matches reports whether b begins with the encoded name.
func (h *encodedName) matches(b []byte) bool {
	if len(b) >= wordBytes && h.mask != 0 {
		return binary.LittleEndian.Uint64(b)&h.mask == h.word
	}
	return len(b) >= len(h.text) && string(b[:len(h.text)]) == h.text
}
