package entity

import (
	"context"
	"slices"

	"github.com/meshnode/meshnode/rpc"
)

// Method is a typed method of a kind of entities. It is immutable.
type Method[S, Req, Reply any] struct {
	kind *kind
	rpc  rpc.Method[Req, Reply]
}

// NewMethod declares a method of a kind. Its full name is that of the kind, a dot and name. Any
// client of the mesh can call that with the entity's key. The options are those of rpc.NewMethod,
// which also says when NewMethod panics. Handlers may wait for their turn, so rpc.Inline does not
// work. The names ActiveKeys, DeleteState and ReloadState are taken.
func NewMethod[Req, Reply, S any](k Kind[S], name string, opts ...rpc.MethodOption) Method[S, Req, Reply] {
	m := Method[S, Req, Reply]{k.kind, rpc.NewMethod[Req, Reply](k.name+"."+name, opts...)}
	if m.rpc.Spec().Inline() {
		panic("entity: " + m.Name() + " cannot be inline, because its handler waits for its turn")
	}
	return m
}

// Name returns the full name of the method, such as "cart.Add".
func (m Method[S, Req, Reply]) Name() string { return m.rpc.Name() }

// RPC returns the method as one of package rpc.
func (m Method[S, Req, Reply]) RPC() rpc.Method[Req, Reply] { return m.rpc }

// Kind returns the name of the method's kind.
func (m Method[S, Req, Reply]) Kind() string { return m.kind.name }

// Call calls the method on the entity with the key, wherever it is. Errors are those of
// rpc.Method.Call, and ResourceExhausted if the entity is overloaded.
//
// A handler that makes calls passes its ctx on. If a call comes back to an entity that waits for
// it, through whatever methods, it fails with FailedPrecondition instead of timing out.
func (m Method[S, Req, Reply]) Call(ctx context.Context, c rpc.Caller, key string, req *Req, opts ...rpc.CallOption) (*Reply, error) {
	if len(opts) == 0 {
		return m.rpc.Call(ctx, c, req, rpc.Key(key))
	}
	return m.rpc.Call(ctx, c, req, append(slices.Clip(opts), rpc.Key(key))...)
}

// Send makes a one-way call. See rpc.Method.Send. If it is executed, it runs before the calls to
// the same entity that are made through c after Send has returned.
func (m Method[S, Req, Reply]) Send(ctx context.Context, c rpc.Caller, key string, req *Req, opts ...rpc.CallOption) error {
	return m.rpc.Send(ctx, c, req, append(slices.Clip(opts), rpc.Key(key))...)
}

// Enqueue makes a durable call and returns its id. See rpc.Method.Enqueue.
func (m Method[S, Req, Reply]) Enqueue(ctx context.Context, q rpc.Queue, key string, req *Req, opts ...rpc.CallOption) (id string, err error) {
	return m.rpc.Enqueue(ctx, q, req, append(slices.Clip(opts), rpc.Key(key))...)
}

// Await waits for the reply of a durable call.
func (m Method[S, Req, Reply]) Await(ctx context.Context, q rpc.Queue, id string) (*Reply, error) {
	return m.rpc.Await(ctx, q, id)
}

// Handle serves the method on the host's node. fn runs for one call of an entity at a time, in the
// order in which the calls came. It may change state, and may return parts of it: they are sent
// before the next call begins. It must not use state after it has returned. It may keep req, even
// a []byte.
//
// If fn returns an error, and the kind has a store, its changes are undone. Without a store they
// stay.
//
// Handle panics if the host serves the method already.
func (m Method[S, Req, Reply]) Handle(h *Host, fn func(ctx *Context, state *S, req *Req) (*Reply, error)) {
	p := h.populationOf(m.kind, nil)
	m.rpc.Handle(mailboxes{h.node}, func(ctx context.Context, req *Req) (*Reply, error) {
		queued := queuedOf(ctx)
		c, err := p.begin(ctx, queued)
		if c == nil || err != nil {
			return nil, err
		}
		if err := c.load(); err != nil {
			return nil, err
		}
		if queued != nil {
			queued.Executing()
		}
		if raw, borrowed := any(req).(*[]byte); borrowed { // it may become part of the state
			*raw = slices.Clone(*raw)
		}
		if p.store == nil {
			p.noteCall(c.entity)
		}
		c.running = true
		reply, err := fn(c, c.entity.state.(*S), req)
		c.running = false
		if p.checked && (err == nil && !c.forget || err != nil && p.store == nil) { // the state stays
			if fault := c.checkState(); fault != nil {
				err = fault
			}
		}
		return reply, c.keep(err)
	})
}

// mailboxes registers handlers that queue their calls by key.
type mailboxes struct{ rpc.Registrar }

// Register implements rpc.Registrar.
func (m mailboxes) Register(h *rpc.Handler) error {
	h.Mailbox = true
	return m.Registrar.Register(h)
}
