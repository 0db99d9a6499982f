package pack

import (
	"encoding/binary"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// wordBytes is the size of a uint64.
const wordBytes = 8

// head is the encoding of a field's name. Most names are short, and copying or comparing a few
// bytes costs a call into the runtime. So a head that fits into a word is also kept as one.
//
// Invariant: if mask is not 0, word has the bytes of text, the first one lowest, and mask has ones
// in exactly their places.
type head struct {
	text       string
	word, mask uint64
}

func headFor(name string) head {
	text := wire.AppendStr(make([]byte, 0, wordBytes), name)
	h := head{text: string(text)}
	if len(text) <= wordBytes {
		h.word = binary.LittleEndian.Uint64(text[:wordBytes])
		h.mask = ^uint64(0) >> (8 * (wordBytes - len(text)))
	}
	return h
}

// append appends the head. It may overwrite spare capacity of dst behind the head.
func (h *head) append(dst []byte) []byte {
	if spare := dst[len(dst):cap(dst)]; len(spare) >= wordBytes && h.mask != 0 {
		binary.LittleEndian.PutUint64(spare, h.word)
		return dst[:len(dst)+len(h.text)]
	}
	return append(dst, h.text...)
}

// begins reports whether b begins with the head.
func (h *head) begins(b []byte) bool {
	if len(b) >= wordBytes && h.mask != 0 {
		return binary.LittleEndian.Uint64(b)&h.mask == h.word
	}
	return len(b) >= len(h.text) && string(b[:len(h.text)]) == h.text
}
