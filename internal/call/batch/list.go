package batch

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
)

// List is the body of a request or a reply: one entry for each item. An entry of a request is the encoded item. An entry of a
// reply is a Status, followed by what that says.
type List [][]byte

// Status is the first byte of a reply's entry.
type Status = byte

const (
	Succeeded  Status = iota // the encoded reply follows
	Failed                   // an encoded error follows
	Redirected               // the item was not executed, and must be sent again under its own key
)

// marker starts each List. MessagePack never uses it, so a plain method rejects a List, and a batch method a plain request.
const marker = 0xc1

// Overhead is the most that a List adds to the bytes of each entry.
const Overhead = 1 + binary.MaxVarintLen32

var (
	errNoMarker  = errors.New("it is a batch method, which only BatchMethod.Call in Go can call; it takes no messages, and no calls through the gateway")
	errMalformed = errors.New("malformed batch")
)

// Size returns an upper bound of the bytes that Append adds, if l is not empty.
func (l List) Size() (size int) {
	for _, entry := range l {
		size += Overhead + len(entry)
	}
	return size
}

// Append appends the encoding of l to dst.
func (l List) Append(dst []byte) []byte {
	dst = append(dst, marker)
	for _, entry := range l {
		dst = binary.AppendUvarint(dst, uint64(len(entry)))
		dst = append(dst, entry...)
	}
	return dst
}

// Parse is the inverse of Append, and is safe for untrusted input. The result shares no memory with body.
func Parse(body []byte) (List, error) {
	if len(body) == 0 || body[0] != marker {
		return nil, errNoMarker
	}
	count := 0
	for rest := body[1:]; len(rest) > 0; count++ {
		if _, rest = cut(rest); rest == nil {
			return nil, errMalformed
		}
	}
	if count > MaxItems {
		return nil, fmt.Errorf("a batch of %d items in one request; want at most %d", count, MaxItems)
	}
	list := make(List, count)
	rest := bytes.Clone(body[1:])
	for i := range list {
		list[i], rest = cut(rest)
	}
	return list, nil
}

// cut splits off the first entry. rest is nil if b is malformed.
func cut(b []byte) (entry, rest []byte) {
	length, n := binary.Uvarint(b)
	if n <= 0 || length > uint64(len(b)-n) {
		return nil, nil
	}
	end := n + int(length)
	return b[n:end:end], b[end:]
}

// Buffer lets small entries share their allocations. The zero value is ready to use.
type Buffer struct{ spare []byte }

// Next returns an empty slice to append an entry to. Pass the result to Keep.
func (b *Buffer) Next() []byte {
	if cap(b.spare) < 256 {
		b.spare = make([]byte, 0, 2048)
	}
	return b.spare
}

// Keep ensures that later entries do not overwrite this one.
func (b *Buffer) Keep(entry []byte) { b.spare = entry[len(entry):] }
