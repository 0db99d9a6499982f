package entity

import (
	"context"

	"github.com/meshnode/meshnode/internal/codec/pack"
	"github.com/meshnode/meshnode/rpc"
)

// StreamingMethod is a Method whose handler sends chunks, such as tokens, before its reply.
type StreamingMethod[S, Req, Chunk, Reply any] struct{ Method[S, Req, Reply] }

// NewStreamingMethod declares a method like NewMethod. It also panics if Chunk cannot be encoded.
func NewStreamingMethod[Req, Chunk, Reply, S any](k Kind[S], name string, opts ...MethodOption) StreamingMethod[S, Req, Chunk, Reply] {
	rpc.NewCodec[Chunk](k.Name()+"."+name, "chunk") // checks the type
	return StreamingMethod[S, Req, Chunk, Reply]{NewMethod[Req, Reply](k, name, opts...)}
}

// Handle registers fn like Method.Handle. send passes a chunk to the caller at once, and blocks while the
// caller is too far behind. It does nothing unless the caller uses Stream, or asks for chunks over HTTP.
// Do not call it concurrently, and return its error.
//
// Chunks are provisional: the call can still fail. Once a chunk was sent, the handler is not run
// again for the call, which fails with Aborted instead.
func (m StreamingMethod[S, Req, Chunk, Reply]) Handle(h *Host, fn func(ctx *Context, state *S, req *Req, send func(*Chunk) error) (*Reply, error)) {
	m.Method.Handle(h, func(ctx *Context, state *S, req *Req) (*Reply, error) {
		return fn(ctx, state, req, func(chunk *Chunk) error { return encodeTo(ctx.run.SendChunk, chunk) })
	})
}

func encodeTo(send func([]byte) error, pointer any) error {
	data, err := rpc.Encode(nil, pack.OrZero(pointer))
	if err != nil {
		return err
	}
	return send(data)
}

// Stream is Call, from a node or a client, that passes each chunk to each, on the calling goroutine and
// before it returns the reply. If each fails, Stream cancels the call, which may commit nevertheless, and
// returns that error. A client must not have Config.ContactOnly.
//
// A deduplicated retry has no chunks, and a client can miss the last ones if a node crashes after the commit.
//
// The error is Aborted if the reply broke off and nothing was committed: because the entity's node
// or app crashed, or because another node changed the entity meanwhile. Discard the chunks, and call
// again. The call fails over only if the owner is silent at its start; otherwise it waits until the key moves.
func (m StreamingMethod[S, Req, Chunk, Reply]) Stream(ctx context.Context, c rpc.Caller, key string, req *Req, each func(*Chunk) error, opts ...rpc.CallOption) (*Reply, error) {
	if c == nil { // a participant sends no chunks
		return m.Call(ctx, nil, key, req, opts...)
	}
	var stopped error
	reply, err := m.Call(ctx, newChunkCaller(c, func(data []byte) error {
		chunk := new(Chunk)
		if err := rpc.Decode(data, chunk); err != nil {
			return rpc.Errorf(rpc.Internal, "a chunk of %s: %v", m.Name(), err)
		}
		stopped = each(chunk)
		return stopped
	}), key, req, opts...)
	if stopped != nil {
		return nil, stopped
	}
	return reply, err
}
