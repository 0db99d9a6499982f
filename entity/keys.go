package entity

import (
	"cmp"
	"context"
	"iter"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// keysPage is the page size in bytes. A page is extended to the end of a partition.
const keysPage = 256 << 10

// ownedShards iterates over the shards of this node's partitions, starting at from. After a false
// death, a node may also hold others.
func (r *registry) ownedShards(from uint32) iter.Seq2[uint32, *shard] {
	return func(yield func(uint32, *shard) bool) {
		table, self := r.host.node.TableOf(r.name), r.host.node.Name()
		for i := from; int(i) < len(r.shards); i++ {
			if sh := r.shards[i].Load(); sh != nil && table.Owner(i) == self && !yield(i, sh) {
				return
			}
		}
	}
}

func (r *registry) keys(ctx context.Context, req *entityrpc.KeysRequest) (*entityrpc.KeysReply, error) {
	if err := extension.Of(r.host.node).Policy.CheckCaller(ctx, r.builtin.Keys.Name(), ""); err != nil { // it lists all keys
		return nil, err
	}
	reply, size := &entityrpc.KeysReply{Keys: []string{}}, 0
	for partition, sh := range r.ownedShards(req.From) {
		if size >= keysPage {
			reply.Next = partition
			break
		}
		sh.each(func(e *entity) { reply.Keys, size = append(reply.Keys, e.key), size+len(e.key)+8 })
	}
	return reply, nil
}

// Keys returns an iterator over the keys of all entities that are in memory on any node, in no
// particular order. An entity that moves meanwhile may appear twice or not at all. If a node does
// not answer, the iterator yields an empty key and the error, and continues with the other nodes.
func (k Kind[S]) Keys(ctx context.Context, n *node.Node) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for _, m := range n.TableOf(k.name).Members() {
			for from := uint32(0); ; {
				reply, err := k.builtin.Keys.Call(ctx, n, &entityrpc.KeysRequest{From: from}, rpc.Peer(m.Name))
				if err != nil {
					if !yield("", err) {
						return
					}
					break
				}
				for _, key := range reply.Keys {
					if !yield(key, nil) {
						return
					}
				}
				if from = reply.Next; from == 0 {
					break
				}
			}
		}
	}
}

// maxFanOut limits the concurrent calls of a Broadcast.
const maxFanOut = 64

// Broadcast calls the method on all entities that Keys returns. If done is not nil, it is called
// with each result, on the calling goroutine. Broadcast returns the first error from Keys, which
// means that some entities were not called. Only done sees the errors of the calls.
func (m Method[S, Req, Reply]) Broadcast(ctx context.Context, n *node.Node, req *Req, done func(key string, reply *Reply, err error)) error {
	type outcome struct {
		key   string
		reply *Reply
		err   error
	}
	if done == nil {
		done = func(string, *Reply, error) {}
	}
	results, running := make(chan outcome, maxFanOut), 0
	next := func() {
		o := <-results
		running--
		done(o.key, o.reply, o.err)
	}
	var firstErr error
	for key, err := range (Kind[S]{m.kind}).Keys(ctx, n) {
		if err != nil {
			firstErr = cmp.Or(firstErr, err)
			continue
		}
		if running == maxFanOut {
			next()
		}
		running++
		go func() {
			reply, err := m.Call(ctx, dispatch.IsolatedCaller{Caller: n}, key, req)
			results <- outcome{key, reply, err}
		}()
	}
	for running > 0 {
		next()
	}
	return firstErr
}
