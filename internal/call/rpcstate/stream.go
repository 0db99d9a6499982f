package rpcstate

import (
	"bytes"

	"github.com/meshnode/meshnode/internal/base/bufpool"
	"github.com/meshnode/meshnode/transport/wire"
)

// Borrowed is a stream's message in the transport's memory. Applications cannot name the type, so none of their streams has
// the method RecvBorrowed. An interceptor's wrapper therefore still sees each message.
type Borrowed []byte

// Borrower is an rpc.RawStream that lends its messages to a decoder, which copies what it keeps.
type Borrower interface {
	// RecvBorrowed is Recv. The message is valid until its Release, which must precede the next call.
	RecvBorrowed() (Borrowed, error)
}

// Release frees the message. The stream itself reuses the memory of a short one; see parts.Joiner.
func (b Borrowed) Release() {
	if len(b) > wire.Chunk {
		bufpool.Put(b)
	}
}

// Keep returns a copy of the message, and releases it.
func (b Borrowed) Keep() []byte {
	defer b.Release()
	return bytes.Clone(b)
}
