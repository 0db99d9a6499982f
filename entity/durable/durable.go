// Package durable keeps entities in an outbox.Box: on the disk of the node that owns their key.
// Their state reaches the disk together with the fact that the call was executed. So a call that
// was enqueued takes effect once, whatever crashes.
//
//	durable.Handle(box, n, deposit, func(ctx *durable.Context, a *Account, amount *int) (*int, error) {
//		a.Balance += *amount
//		return &a.Balance, nil
//	})
//	id, err := deposit.Enqueue(ctx, box, "alice", &amount, outbox.ID("order-17"))
//
// Serve all methods of a kind this way, or none, on all nodes.
package durable

import (
	"context"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/outbox"
	"github.com/meshnode/meshnode/rpc"
)

// Context is the context of a call of a durable entity. It is valid until the handler returns.
type Context struct {
	context.Context
	tx     *outbox.Tx
	key    string
	forget bool
}

// Key returns the key of the entity.
func (c *Context) Key() string { return c.key }

// Tx returns the transaction that the entity is stored in. The handler may store more in it.
func (c *Context) Tx() *outbox.Tx { return c.tx }

// Forget ends the entity once the handler has returned without an error.
func (c *Context) Forget() { c.forget = true }

// Handle serves a method of a kind whose entities are in a box. fn runs for one call of all
// entities of the node at a time, so it must be quick and wait for nothing (see outbox.Handle). If
// it returns an error, its changes are undone. Handle panics if r serves the method already.
func Handle[S, Req, Reply any](b *outbox.Box, r rpc.Registrar, m entity.Method[S, Req, Reply], fn func(ctx *Context, state *S, req *Req) (*Reply, error)) {
	bucket := "entity " + m.Kind()
	outbox.Handle(b, r, m.RPC(), func(ctx context.Context, tx *outbox.Tx, req *Req) (*Reply, error) {
		about, _ := rpc.InfoFrom(ctx)
		c, states, state := &Context{Context: ctx, tx: tx, key: about.Key()}, tx.Bucket(bucket), new(S)
		key := []byte("k" + c.key) // no key is empty in a bucket
		if raw := states.Get(key); raw != nil {
			if err := rpc.Decode(raw, state); err != nil {
				return nil, rpc.Errorf(rpc.Internal, "the state of %s %.128q does not fit its type: %v", m.Kind(), c.key, err)
			}
		}
		reply, err := fn(c, state, req)
		if err != nil {
			return nil, err
		}
		if c.forget {
			return reply, states.Delete(key)
		}
		raw, err := rpc.Encode(nil, state)
		if err != nil {
			return nil, rpc.Errorf(rpc.Internal, "the state of %s %.128q cannot be saved: %v", m.Kind(), c.key, err)
		}
		return reply, states.Put(key, raw)
	})
}
