package entity

import (
	"context"
	"hash/maphash"
	"strconv"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/entities/chunks"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/queuerpc"
	"github.com/meshnode/meshnode/rpc"
)

// Context is the context of an entity's handler, which has exclusive access to the entity. It is
// valid until the handler returns.
type Context struct {
	context.Context
	registry *registry
	sh       *shard
	entity   *entity // nil in a cached read
	info     *rpc.Info
	durable  *durableCall // nil for an in-memory kind
	forget   bool
	running  bool           // the handler has started and not returned
	timer    *timer         // the in-memory timer that made the call, or nil
	effects  *effects       // nil if there are none
	chunks   *chunks.Writer // of the latest run; nil unless the caller wants chunks
	chainID  atomic.Uint64  // identifies this call in call chains; 0 until its handler makes a call
}

// Key returns the key of the entity.
func (c *Context) Key() string {
	if c.durable != nil {
		return c.durable.target.Key
	}
	return c.entity.key
}

// CallID identifies the call: it differs between kinds, keys, calls and the ticks of a timer. Pass it to
// external systems as an idempotency key. It is the same in each run of a call to a durable entity, and in
// each delivery of a durable call. It has 32 hex digits.
func (c *Context) CallID() string {
	if receipt, _ := queuerpc.ReceiptOf(c.info.Metadata); receipt != nil {
		return receipt.CallID()
	}
	var call string
	switch {
	case c.durable != nil && c.durable.id.Token != "":
		call = c.durable.id.Stored()
	case c.timer != nil:
		call = c.timer.ID
	default:
		call = strconv.FormatUint(c.ensureChainID(), 10)
	}
	return callid.Digest(c.registry.name, c.Key(), call)
}

// Version returns the version of the state that the handler has received, or 0 for a new or
// in-memory entity. It first waits until that state is committed; a handler must return its error.
//
// Each change of a durable entity gets a higher version, also after a deletion. So an external
// system can use it as a fencing token, and reject writes with a lower one. It fences older states,
// not concurrent runs: two nodes may run handlers on the same version, and only one commits.
func (c *Context) Version() (uint64, error) {
	switch t := c.durable; {
	case t == nil:
		return 0, nil
	case t.snapshot != nil:
		return uint64(t.snapshot.Version), nil
	}
	if err := c.durable.AwaitCommits(c); err != nil {
		return 0, err
	}
	c.sh.mu.Lock()
	defer c.sh.mu.Unlock()
	return uint64(c.entity.durable.Committed().Version), nil
}

// Info returns details of the call and its caller.
func (c *Context) Info() *rpc.Info { return c.info }

// Forget deletes the entity's state and timers once the handler returns without an error. The next
// call starts with a new state.
func (c *Context) Delete() { c.forget = true }

// Value implements context.Context.
func (c *Context) Value(key any) any {
	if key == (rpcstate.ChainKey{}) {
		return c.chain()
	}
	if key == (callid.ParentKey{}) {
		if c.durable == nil {
			return outbox{c}
		}
		return struct {
			callid.Parent
			outbox
		}{c.durable, outbox{c}}
	}
	return c.Context.Value(key)
}

// releaser releases the entity only after the reply is encoded, because the reply may point into
// the state.
type releaser Context

// CallCompleted implements rpcstate.Completer.
func (c *releaser) CallCompleted() {
	if c.running && c.timer != nil { // the handler panicked; do not retry the tick
		c.effects = nil
		(*Context)(c).applyTimers()
	}
	c.registry.release(c.sh, c.entity)
}

// admit checks that a call may enter an entity's mailbox, and returns its Info.
func (r *registry) admit(ctx context.Context) (*rpc.Info, error) {
	info, ok := rpc.InfoFrom(ctx)
	switch {
	case !ok || !info.Keyed:
		return nil, rpc.Errorf(rpc.InvalidArgument, "a call of %s needs the key of the entity", r.name)
	case !info.Caller.Member && info.Metadata[timerMetadata] != "":
		return nil, rpc.Errorf(rpc.PermissionDenied, "the metadata key %s is reserved", timerMetadata)
	}
	if err := r.host.refusal(r.name); err != nil {
		return nil, err
	}
	rpcstate.OfInfo(info).Complete()     // An interceptor may run the handler again; do not deadlock on the first run.
	if rpcstate.OfInfo(info).Refused() { // the call will be retried at the new owner
		return nil, r.errMoved(info.Key())
	}
	return info, checkChain(info)
}

// begin acquires an in-memory entity until the call completes, and reports progress to queued,
// which may be nil. It returns nil, nil if the call is from a timer that is no longer pending.
func (r *registry) begin(ctx context.Context, queued rpcstate.Queued) (*Context, error) {
	info, err := r.admit(ctx)
	if err != nil {
		return nil, err
	}
	sh := r.shardOf(info)
	c := &Context{Context: ctx, registry: r, sh: sh, info: info}
	if err := r.acquire(c, info.Key(), queued); err != nil {
		return nil, err
	}
	rpcstate.OfInfo(info).OnComplete((*releaser)(c))
	if queued != nil {
		queued.Running()
	}
	if id := info.Metadata[timerMetadata]; id != "" {
		sh.mu.Lock()
		defer sh.mu.Unlock()
		if c.timer = c.entity.timers.find(id); c.timer == nil {
			return nil, nil
		}
	}
	return c, nil
}

// queuedOf returns the hooks by which the handler of ctx tells the node that its call waits or
// runs. It returns nil if the call holds neither an admission slot nor a place in its sender's
// order.
func queuedOf(ctx context.Context) rpcstate.Queued {
	queued, _ := ctx.Value(rpcstate.QueuedKey{}).(rpcstate.Queued)
	return queued
}

// prepare readies an in-memory entity for a handler. On success, closeChunks must follow.
func (c *Context) prepare(queued rpcstate.Queued) error {
	if err := c.load(); err != nil {
		return err
	}
	if queued != nil {
		queued.Executing()
	}
	c.registry.noteCall(c.entity)
	return c.openChunks()
}

// load ensures that an in-memory entity's state is decoded.
func (c *Context) load() (err error) {
	switch e, r := c.entity, c.registry; {
	case e.state != nil:
	case e.raw == nil:
		e.state = r.newState()
	case isLost(e.raw):
		return rpc.Errorf(rpc.Internal, "the state of %s %.128q was lost in a move: %s; %s deletes it", r.name, e.key, e.raw[1:], r.builtin.Delete.Name())
	default: // on an error, keep raw: another version of the app may be able to decode it
		if e.state, err = r.decodeVersioned(e.key, e.schema, e.raw); err == nil {
			e.raw = nil
		}
	}
	return err
}

// apply applies the timers, events and messages of an in-memory entity's handler, even if it has
// failed. It applies Forget only if the handler has succeeded.
func (c *Context) apply(succeeded bool) {
	e, r := c.entity, c.registry
	if c.effects != nil || c.timer != nil {
		c.applyTimers()
	}
	if c.effects.publishes() {
		c.publishInMemory()
	}
	if c.forget && succeeded {
		c.sh.mu.Lock()
		e.timers.stop()
		e.state, e.raw, e.timers = nil, nil, nil
		r.setPositionLocked(c.sh, e.key, entityrpc.Position{})
		c.sh.mu.Unlock()
	}
	if c.effects == nil {
		return
	}
	for _, m := range c.effects.calls {
		spec, _ := dispatch.Untyped(m.Method) // Outbox has checked the name
		call := rpc.Call{Spec: spec, Dest: rpc.Dest{Kind: rpc.ToKey, Key: m.Key}, Req: &m.Body, Metadata: m.Metadata, For: m.For, OneWay: true}
		_ = r.host.node.Invoke(context.WithoutCancel(c), &call) // the node counts and logs a dropped call
	}
}

var seed = maphash.MakeSeed()

// stateHash returns a nonzero hash of an encoded state, or 0 for nil.
func stateHash(state []byte) uint64 {
	if state == nil {
		return 0
	}
	return maphash.Bytes(seed, state) | 1
}
