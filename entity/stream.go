package entity

import (
	"context"
	"errors"
	"slices"

	"github.com/meshnode/meshnode/internal/entities/chunks"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// SendChunk sends a part of a streamed reply, such as a token, to the caller at once. It does
// nothing unless the caller uses Method.Stream, or asks for chunks over HTTP. It blocks while the
// caller is too far behind. Do not call it concurrently.
//
// Chunks are provisional: the call can still fail. Once a chunk was sent, the handler is not run
// again for the call, which fails with Aborted instead. A handler must return the error of SendChunk.
func (c *Context) SendChunk(chunk any) error {
	data, err := rpc.Encode(nil, chunk)
	if err != nil {
		return err
	}
	return c.sendChunk(data)
}

func (c *Context) sendChunk(data []byte) error {
	if c.chunks == nil {
		return nil
	}
	return c.chunks.Send(data)
}

// Stream is Call for a handler that uses Context.SendChunk. It passes each chunk to each, on the
// calling goroutine and before it returns the reply; decode it with rpc.Decode. If each fails, the
// call is canceled, and Stream returns that error. A deduplicated retry has no chunks.
//
// The error is Aborted if the reply broke off and nothing was committed: because the entity's node
// or app crashed, or because another node changed the entity meanwhile. Discard the chunks, and call
// again. The call fails over only if the owner is silent at its start; otherwise it waits until the key moves.
func (m Method[S, Req, Reply]) Stream(ctx context.Context, n *node.Node, key string, req *Req, each func(chunk []byte) error, opts ...rpc.CallOption) (reply *Reply, err error) {
	err = extension.Of(n).Chunks.Collect(ctx, m.kind.name, key, func(ctx context.Context, name, sink string, ownerOnly bool) (err error) {
		opts := append(slices.Clip(opts), rpc.WithMetadata(name, sink))
		if ownerOnly {
			opts = append(opts, rpc.OwnerOnly())
		}
		reply, err = m.Call(ctx, n, key, req, opts...)
		return err
	}, each)
	return reply, err
}

// openChunks connects a run of the handler to its caller, if that wants chunks. On success,
// closeChunks must follow.
func (c *Context) openChunks() (err error) {
	if !chunks.Wanted(c.info) {
		return nil
	}
	if c.durable != nil { // no chunk may reveal an uncommitted state
		if err := c.durable.AwaitCommits(c); err != nil {
			return err
		}
	}
	c.chunks, err = chunks.Open(c.Context, c.registry.host.node, c.info)
	if t := c.durable; t != nil && errors.Is(err, rpc.Unavailable) && t.mayBeDuplicate() && !t.isRepeatable(&outcome{err: rpc.AsError(err)}) {
		// An earlier run may be committing. This error is committed under the same id, so the caller
		// gets it only if that run has failed for good.
		return c.errAborted("its node failed")
	}
	return err
}

// beginStreamed waits for a streamed call that the key's previous owner is still running.
func (t *durableCall) beginStreamed() (finish func(), err error) {
	finish, err = extension.Of(t.registry.host.node).Streamed.Begin(t.Context.Context, t.target.Kind, t.target.Key)
	if errors.Is(err, chunks.ErrMoved) {
		t.info.SetRefused()
		err = t.registry.errMoved(t.target.Key)
	}
	return finish, err
}

// closeChunks waits until the caller has all chunks. It returns the handler's error, or else one
// that forbids a commit.
func (c *Context) closeChunks(failure error) error {
	if c.chunks == nil {
		return failure
	}
	err := c.chunks.Close()
	if failure != nil {
		return failure
	}
	return err
}

// errAborted returns the error of a call that must not run again, because it has sent chunks.
func (c *Context) errAborted(why string) error {
	return rpc.Errorf(rpc.Aborted, "%s %.128q: %s during the streamed reply; nothing was committed", c.registry.name, c.Key(), why).After(rpc.NeverRetry)
}
