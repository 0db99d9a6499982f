package entity

import (
	"cmp"
	"context"
	"iter"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// keysMethod is the name of the method that lists the entities in a node's memory, behind that of
// their kind.
const keysMethod = ".ActiveKeys"

type (
	keysRequest struct {
		From uint32 `json:"from"` // first partition
	}
	keysReply struct {
		Keys []string `json:"keys"`
		Next uint32   `json:"next"` // partition to go on with; 0: that was all
	}
)

// keysPage is after how many bytes a page ends. It has whole partitions.
const keysPage = 256 << 10

func (p *population) serveKeys() {
	rpc.NewMethod[keysRequest, keysReply](p.name+keysMethod, rpc.Idempotent()).Handle(p.host.node, func(_ context.Context, req *keysRequest) (*keysReply, error) {
		reply := &keysReply{Keys: []string{}}
		size, table, self := 0, p.host.node.TableOf(p.name), p.host.node.Name()
		for i := int(req.From); i < len(p.parts); i++ {
			if size >= keysPage {
				reply.Next = uint32(i)
				break
			}
			at := p.parts[i].Load()
			if at == nil || table.Owner(uint32(i)) != self { // a node that was given up for dead may have entities of others
				continue
			}
			at.mu.Lock()
			for key := range at.all {
				reply.Keys = append(reply.Keys, key)
				size += len(key) + 8
			}
			at.mu.Unlock()
		}
		return reply, nil
	})
}

// Keys returns an iterator over the keys of all entities that are in the memory of some node, in no
// order. An entity that moves meanwhile may come twice or not at all. The error, with an empty key,
// says that a node did not answer; the others still follow.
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

// atOnce is how many calls of a Broadcast run at the same time.
const atOnce = 64

// Broadcast calls the method on all entities that Keys returns. done is called with each outcome,
// on the goroutine of Broadcast, and may be nil. The error says that some could not be called: it
// is the first one of Keys.
func (m Method[S, Req, Reply]) Broadcast(ctx context.Context, n *node.Node, req *Req, done func(key string, reply *Reply, err error)) error {
	type outcome struct {
		key   string
		reply *Reply
		err   error
	}
	if done == nil {
		done = func(string, *Reply, error) {}
	}
	ended, running := make(chan outcome, atOnce), 0
	next := func() {
		o := <-ended
		running--
		done(o.key, o.reply, o.err)
	}
	var failed error
	for key, err := range (Kind[S]{m.kind}).Keys(ctx, n) {
		if err != nil {
			failed = cmp.Or(failed, err)
			continue
		}
		if running == atOnce {
			next()
		}
		running++
		go func() {
			reply, err := m.Call(ctx, dispatch.OwnCalls{Caller: n}, key, req)
			ended <- outcome{key, reply, err}
		}()
	}
	for running > 0 {
		next()
	}
	return failed
}
