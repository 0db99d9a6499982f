// Package rpcwire translates between package rpc and the transport: bodies, metadata, errors and
// streams. The calling and the serving side share it.
package rpcwire

import (
	"errors"
	"sync"

	"github.com/meshnode/meshnode/internal/codec/compress"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// MaxPooled is the largest encoding buffer kept for reuse, in bytes.
const MaxPooled = 64 << 10

// Buffer returns an empty buffer to encode into. recycle takes it back.
func (b *Codec) Buffer() *[]byte {
	if buf, ok := b.buffers.Get().(*[]byte); ok {
		return buf
	}
	return new([]byte)
}

func (b *Codec) Recycle(buf *[]byte) {
	if cap(*buf) <= MaxPooled {
		b.buffers.Put(buf)
	}
}

// minCompressed is the smallest body that is worth compressing, in bytes.
const minCompressed = 512

// Codec compresses and expands the message bodies of one node or client.
//
// Invariant: an expanded body is at most limit bytes long, whatever the peer sent.
type Codec struct {
	codec   compress.Codec
	Limit   int       // in bytes; set before the first call
	buffers sync.Pool // of *[]byte
}

// EncodeLimit returns how many bytes a value may take while it is encoded. It is above the limit, so that
// a body somewhat too long is refused later, where both lengths and the peer are known. A value
// that grows beyond guard may never end.
func (b *Codec) EncodeLimit() int { return min(2*b.Limit, rpcspec.MaxBody) }

// Compress returns a body as it is to be sent, and its encoding. It may write to buf, and returns it
// for reuse, perhaps grown.
func (b *Codec) Compress(buf []byte, body []byte, how rpc.Compression) (sent, grown []byte, encoding uint8) {
	if how == rpc.NoCompression || len(body) < minCompressed {
		return body, buf, 0
	}
	small, err := b.codec.Append(buf[:0], body, compress.Algorithm(how))
	if err != nil || len(small) >= len(body) {
		return body, buf, 0
	}
	return small, small, uint8(how)
}

// Decompress returns a body as it was before shrink.
func (b *Codec) Decompress(body []byte, encoding uint8) ([]byte, error) {
	if encoding == 0 {
		return body, nil
	}
	out, err := b.codec.Expand(nil, body, compress.Algorithm(encoding), b.Limit)
	switch {
	case errors.Is(err, compress.ErrTooLarge):
		return nil, rpc.Errorf(rpc.ResourceExhausted, "the compressed body expands to more than %d bytes", b.Limit)
	case err != nil:
		return nil, rpc.Errorf(rpc.InvalidArgument, "the compressed body cannot be expanded: %v", err)
	}
	return out, nil
}

// DecodeReply returns a reply in the method's type. It does not copy long bytes, nor bytes that
// already lie in the caller's memory.
func (b *Codec) DecodeReply(call *rpc.Call, reply *mesh.Reply) (any, error) {
	spec := call.Spec
	if encoding := reply.Meta.Encoding; encoding != 0 {
		body, err := b.Decompress(reply.Body, encoding)
		if err != nil {
			return nil, err
		}
		if spec.Internal.Reply.Raw {
			return &body, nil
		}
		return spec.Internal.Reply.Decode(body)
	}
	if spec.Internal.Reply.Raw {
		if call.Into != nil {
			return call.Into, nil
		}
		if body, taken := reply.TakeBody(); taken {
			kept := body // allocate only for a body that was taken
			return &kept, nil
		}
	}
	return spec.Internal.Reply.Decode(reply.Body)
}
