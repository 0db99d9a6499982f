// Package rpcwire translates between package rpc and the transport: bodies, metadata, errors and
// streams. The calling and the serving side share it.
package rpcwire

import (
	"errors"
	"sync"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/codec/compress"
	"github.com/meshnode/meshnode/internal/transport/mesh"
	"github.com/meshnode/meshnode/rpc"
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

// minCompressed is the smallest body that is worth compressing, in bytes.
const minCompressed = 512

// Codec compresses and decompresses the message bodies of one node or client, and pools buffers.
//
// Invariant: a decompressed body is at most Limit bytes long, whatever the peer sent.
type Codec struct {
	codec   compress.Codec
	Limit   int       // in bytes; set before the first call
	buffers sync.Pool // of *[]byte
}

// EncodeLimit returns the size in bytes at which encoding a value is aborted, since the value may
// be cyclic. It exceeds Limit so that a slightly oversized body is rejected later, where the error
// can name both sizes and the peer.
func (c *Codec) EncodeLimit() int { return min(2*c.Limit, rpcstate.MaxBody) }

// Compress returns the body to send and its encoding, which is 0 if compression is off or does not
// pay. It uses buf as scratch space and returns it, possibly grown, for reuse.
func (c *Codec) Compress(buf []byte, body []byte, compression rpc.Compression) (sent, grown []byte, encoding uint8) {
	if compression == rpc.NoCompression || len(body) < minCompressed {
		return body, buf, 0
	}
	compressed, err := c.codec.Append(buf[:0], body, compress.Algorithm(compression))
	if err != nil || len(compressed) >= len(body) {
		return body, buf, 0
	}
	return compressed, compressed, uint8(compression)
}

// Decompress reverses Compress.
func (c *Codec) Decompress(body []byte, encoding uint8) ([]byte, error) {
	if encoding == 0 {
		return body, nil
	}
	out, err := c.codec.Expand(nil, body, compress.Algorithm(encoding), c.Limit)
	switch {
	case errors.Is(err, compress.ErrTooLarge):
		return nil, rpc.Errorf(rpc.ResourceExhausted, "the compressed body expands to more than %d bytes", c.Limit)
	case err != nil:
		return nil, rpc.Errorf(rpc.InvalidArgument, "failed to decompress the body: %v", err)
	}
	return out, nil
}

// DecodeReply decodes a reply into the method's reply type. A raw reply is not copied if it
// came in parts, was compressed, or was read directly into call.Into.
func (c *Codec) DecodeReply(call *rpc.Call, reply *mesh.Reply) (any, error) {
	spec := call.Spec
	if encoding := reply.Meta.Encoding; encoding != 0 {
		body, err := c.Decompress(reply.Body, encoding)
		if err != nil {
			return nil, err
		}
		if rpcstate.OfSpec(spec).Reply.Raw {
			return &body, nil
		}
		return rpcstate.OfSpec(spec).Reply.Decode(body)
	}
	if rpcstate.OfSpec(spec).Reply.Raw {
		if call.Into != nil {
			return call.Into, nil
		}
		if body, taken := reply.TakeBody(); taken {
			kept := body // allocate only for a body that was taken
			return &kept, nil
		}
	}
	return rpcstate.OfSpec(spec).Reply.Decode(reply.Body)
}
