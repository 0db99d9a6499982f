package entity

import (
	"cmp"
	"context"
	"iter"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// keysMethod is appended to a kind's name to name the method that lists the entities in a node's
// memory.
const keysMethod = ".ActiveKeys"

type (
	keysRequest struct {
		From uint32 `json:"from"` // first partition
	}
	keysReply struct {
		Keys []string `json:"keys"`
		Next uint32   `json:"next"` // first partition of the next page; 0 on the last page
	}
)

// keysPage is the page size in bytes. A page is extended to the end of a partition.
const keysPage = 256 << 10

func (r *registry) serveKeys() {
	rpc.NewMethod[keysRequest, keysReply](r.name+keysMethod, rpc.Idempotent()).Handle(r.host.node, func(_ context.Context, req *keysRequest) (*keysReply, error) {
		reply := &keysReply{Keys: []string{}}
		size, table, self := 0, r.host.node.TableOf(r.name), r.host.node.Name()
		for i := int(req.From); i < len(r.shards); i++ {
			if size >= keysPage {
				reply.Next = uint32(i)
				break
			}
			sh := r.shards[i].Load()
			if sh == nil || table.Owner(uint32(i)) != self { // after a false death, a node may hold others' entities
				continue
			}
			sh.mu.Lock()
			for key := range sh.all {
				reply.Keys = append(reply.Keys, key)
				size += len(key) + 8
			}
			sh.mu.Unlock()
		}
		return reply, nil
	})
}

// Keys returns an iterator over the keys of all entities that are in memory on any node, in no
// particular order. An entity that moves meanwhile may appear twice or not at all. If a node does
// not answer, the iterator yields an empty key and the error, and continues with the other nodes.
func (k Kind[S]) Keys(ctx context.Context, n *node.Node) iter.Seq2[string, error] {
	list := rpc.NewMethod[keysRequest, keysReply](k.name+keysMethod, rpc.Idempotent())
	return func(yield func(string, error) bool) {
		for _, m := range n.TableOf(k.name).Members() {
			for from := uint32(0); ; {
				reply, err := list.Call(ctx, n, &keysRequest{From: from}, rpc.Peer(m.Name))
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
