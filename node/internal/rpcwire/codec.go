// Package rpcwire translates between package rpc and the transport: bodies, metadata, errors and
// streams. The calling and the serving side share it.
package rpcwire

import (
	"sync"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// MaxPooled is the largest encoding buffer kept for reuse, in bytes.
const MaxPooled = 256 << 10

// Buffer returns a pooled buffer, which may hold old data. Return it with Recycle.
func (c *Codec) Buffer() *[]byte {
	if buf, ok := c.buffers.Get().(*[]byte); ok {
		return buf
	}
	return new([]byte)
}

// Recycle returns a buffer to the pool, unless its capacity exceeds MaxPooled.
func (c *Codec) Recycle(buf *[]byte) {
	if cap(*buf) <= MaxPooled {
		c.buffers.Put(buf)
	}
}

// Codec holds the size limit and the encoding buffers of one node or client.
type Codec struct {
	Limit   int       // in bytes; set before the first call
	buffers sync.Pool // of *[]byte
}

// EncodeLimit returns the size in bytes at which encoding a value is aborted, since the value may
// be cyclic. It exceeds Limit so that a slightly oversized body is rejected later, where the error
// can name both sizes and the peer.
func (c *Codec) EncodeLimit() int { return min(2*c.Limit, wire.MaxBody) }

// DecodeReply decodes a reply into the method's reply type. The result may keep a body that
// came in parts. A raw reply is not copied again if it was read into call.Into.
func DecodeReply(call *rpc.Call, reply *mux.Reply) (any, error) {
	spec := call.Spec
	if call.Into != nil && spec.Reply().Raw() {
		return call.Into, nil
	}
	if body, taken := reply.TakeBody(); taken && call.Into == nil {
		return spec.Reply().DecodeOwned(body)
	}
	return spec.Reply().Decode(reply.Body)
}
