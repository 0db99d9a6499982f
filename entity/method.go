package entity

import (
	"context"
	"slices"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/rpc"
)

// Method is a typed method of a Kind. It is immutable.
type Method[S, Req, Reply any] struct {
	kind *kind
	rpc  rpc.Method[Req, Reply]
}

// NewMethod declares a method of a kind. Its full name is KIND.name, and any client can call it
// with the entity's key. Options and panics are those of rpc.NewMethod. rpc.Inline is not allowed,
// because calls block in the entity's mailbox. The names ActiveKeys, DeleteState, DeleteTimer,
// InspectState, ListStates and WatchEvents are reserved.
func NewMethod[Req, Reply, S any](k Kind[S], name string, opts ...rpc.MethodOption) Method[S, Req, Reply] {
	m := Method[S, Req, Reply]{k.kind, rpc.NewMethod[Req, Reply](k.name+"."+name, opts...)}
	rpcstate.OfSpec(m.rpc.Spec()).Durable = k.durable
	if rpcstate.OfSpec(m.rpc.Spec()).Inline {
		panic("entity: " + m.Name() + " cannot be inline, because its handler waits for its turn")
	}
	return m
}

// Name returns the full name of the method, such as "cart.Add".
func (m Method[S, Req, Reply]) Name() string { return m.rpc.Name() }

// RPC returns the underlying rpc.Method.
func (m Method[S, Req, Reply]) RPC() rpc.Method[Req, Reply] { return m.rpc }

// Kind returns the name of the method's kind.
func (m Method[S, Req, Reply]) Kind() string { return m.kind.name }

// Call calls the method on the entity with the given key, on whichever node owns it. Errors are
// those of rpc.Method.Call, and ResourceExhausted if the entity is overloaded.
//
// A call to a durable entity is retried until its deadline, and is applied at most once. To retry
// safely beyond that, or from another process, pass an idempotency key with rpc.IdempotencyKey.
//
// Handlers should pass their ctx to the calls that they make. A call that cycles back to an entity
// blocked on it then fails with FailedPrecondition instead of timing out.
func (m Method[S, Req, Reply]) Call(ctx context.Context, c rpc.Caller, key string, req *Req, opts ...rpc.CallOption) (*Reply, error) {
	if len(opts) == 0 {
		return m.rpc.Call(ctx, c, req, rpc.Key(key))
	}
	return m.rpc.Call(ctx, c, req, append(slices.Clip(opts), rpc.Key(key))...)
}

// Send makes a one-way call. See rpc.Method.Send. If it is executed, it runs before the calls to
// the same entity that are made through c after Send has returned.
func (m Method[S, Req, Reply]) Notify(ctx context.Context, c rpc.Caller, key string, req *Req, opts ...rpc.CallOption) error {
	return m.rpc.Notify(ctx, c, req, append(slices.Clip(opts), rpc.Key(key))...)
}

// Enqueue makes a durable call and returns its id. See rpc.Method.Enqueue.
func (m Method[S, Req, Reply]) Send(ctx context.Context, c rpc.Caller, key string, req *Req, opts ...rpc.CallOption) (id string, err error) {
	return m.rpc.Send(ctx, c, req, append(slices.Clip(opts), rpc.Key(key))...)
}

// Await waits for the reply of a durable call.
func (m Method[S, Req, Reply]) Await(ctx context.Context, c rpc.Caller, id string) (*Reply, error) {
	return m.rpc.Await(ctx, c, id)
}

// CachedRead is an option for a method that only reads. A durable kind then serves it from the last
// committed state in memory, without waiting for other calls or for the store, so it keeps working
// while the store is down. It sees all changes made through the same node. It may miss changes made
// through other nodes for a second, or for as long as the store is down or takes more than 100 ms
// to respond. A handler that changes anything fails with FailedPrecondition.
func CachedRead() rpc.MethodOption { return func(s *rpc.Spec) { rpcstate.OfSpec(s).CachedRead = true } }

// Handle registers fn as the method's handler on h. Each entity runs one call at a time, in arrival
// order. fn may modify state and return parts of it, because the reply is encoded before the next
// call starts. It must not use state after it returns. It may retain req, even a []byte.
//
// If fn returns an error, a durable kind rolls back its changes, and an in-memory kind keeps them.
//
// Handle panics if h already serves the method, or if the kind is durable and h has no store.
func (m Method[S, Req, Reply]) Handle(h *Host, fn func(ctx *Context, state *S, req *Req) (*Reply, error)) {
	r := h.registryOf(m.kind)
	r.declare(m.rpc.Spec())
	if r.durable {
		r.handleDurable(&durableMethod{spec: m.rpc.Spec(), zeroReply: func() any { return new(Reply) }, run: func(c *Context, state, req any) (any, error) {
			reply, err := fn(c, state.(*S), req.(*Req))
			if reply == nil {
				reply = new(Reply)
			}
			return reply, err
		}})
		return
	}
	m.rpc.Handle(mailboxRegistrar{h.node}, func(ctx context.Context, req *Req) (*Reply, error) {
		queued := queuedOf(ctx)
		c, err := r.begin(ctx, queued)
		if c == nil || err != nil {
			return nil, err
		}
		if err := c.prepare(queued); err != nil {
			return nil, err
		}
		if raw, borrowed := any(req).(*[]byte); borrowed { // it may become part of the state
			*raw = slices.Clone(*raw)
		}
		c.running = true
		reply, err := fn(c, c.entity.state.(*S), req)
		c.running = false
		_ = c.closeChunks(nil)                      // the state has changed in any case
		if r.checked && (err != nil || !c.forget) { // the state is kept
			if fault := c.checkState(c.entity.state); fault != nil {
				err = fault
			}
		}
		c.apply(err == nil)
		return reply, err
	})
}

func (r *registry) durableHandler(m *durableMethod) *rpc.Handler {
	return &rpc.Handler{
		Spec: m.spec, Mailbox: true, StoreClock: r.clock,
		Serve: func(ctx context.Context, req any) (any, error) { return r.serveDurable(ctx, m, req) },
	}
}

func (r *registry) handleDurable(m *durableMethod) {
	if err := r.host.node.Register(r.durableHandler(m)); err != nil {
		panic(err)
	}
}

// mailboxRegistrar sets rpc.Handler.Mailbox on the handlers that it registers.
type mailboxRegistrar struct{ rpc.Registrar }

// Register implements rpc.Registrar.
func (m mailboxRegistrar) Register(h *rpc.Handler) error {
	h.Mailbox = true
	return m.Registrar.Register(h)
}
