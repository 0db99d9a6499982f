// Package rpcwire translates between package rpc and the transport: bodies, metadata, errors and
// streams. The calling and the serving side share it.
package rpcwire

import (
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// Codec holds the size limit of one node or client.
type Codec struct {
	Limit int // in bytes; set before the first call
}

// EncodeReply encodes a handler's reply into a slice of package bufpool.
func (c *Codec) EncodeReply(spec *rpc.Spec, reply any) ([]byte, error) {
	return rpcstate.OfSpec(spec).ReplySize.Fill(func(dst []byte) ([]byte, error) { return spec.Reply().Encode(dst, reply, c.EncodeLimit()) })
}

// EncodeLimit returns the size in bytes at which encoding a value is aborted, since the value may
// be cyclic. It exceeds Limit so that a slightly oversized body is rejected later, where the error
// can name both sizes and the peer.
func (c *Codec) EncodeLimit() int { return min(2*c.Limit, wire.MaxBody) }

// DecodeReply decodes a reply into the method's reply type. A raw reply is not copied again if it was read into call.Into.
func DecodeReply(call *rpc.Call, reply *mux.Reply) (any, error) {
	spec := call.Spec
	if call.Into != nil && spec.Reply().Raw() {
		return call.Into, nil
	}
	return spec.Reply().Decode(reply.Body)
}
