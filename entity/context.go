package entity

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/rpc"
)

// Context is the context of an entity's handler, which has exclusive access to the entity. It is
// valid until the handler returns.
type Context struct {
	context.Context
	registry  *registry
	sh        *shard
	entity    *entity
	info      *rpc.Info
	forget    bool
	running   bool   // the handler has started and not returned
	cacheable bool   // the in-memory state matches the store and may stay cached
	timer     string // id of the timer that made the call, or empty
	timers    []timerChange
	chainID   atomic.Uint64 // identifies this call in call chains; 0 until its handler makes a call
}

// Key returns the key of the entity.
func (c *Context) Key() string { return c.entity.key }

// Info returns details of the call and its caller.
func (c *Context) Info() *rpc.Info { return c.info }

// Forget deletes the entity's state and timers, including from the store, once the handler returns
// without an error. The next call starts with a new state.
func (c *Context) Forget() { c.forget = true }

// Value implements context.Context.
func (c *Context) Value(key any) any {
	if key == (execution.ChainKey{}) {
		return c.chain()
	}
	return c.Context.Value(key)
}

// releaser releases the entity only after the reply is encoded, because the reply may point into
// the state.
type releaser Context

// CallCompleted implements execution.Completer.
func (c *releaser) CallCompleted() {
	if !c.cacheable && c.registry.store != nil { // the next call reloads from the store
		c.entity.state, c.entity.raw = nil, nil
	}
	if c.running && c.timer != "" { // the handler panicked; do not retry the timer
		c.registry.removeTimer(c.sh, c.entity, c.timer)
	}
	c.registry.release(c.sh, c.entity)
}

// begin acquires the call's entity until the call completes, and reports progress to queued, which
// may be nil. It returns nil, nil if the call is from a timer that is no longer pending.
func (r *registry) begin(ctx context.Context, queued execution.Queued) (*Context, error) {
	info, ok := rpc.InfoFrom(ctx)
	if !ok || !info.Keyed {
		return nil, rpc.Errorf(rpc.InvalidArgument, "a call of %s needs the key of the entity", r.name)
	}
	if !info.Caller.Member && info.Metadata[timerMetadata] != "" {
		return nil, rpc.Errorf(rpc.PermissionDenied, "the metadata %s is the mesh's own", timerMetadata)
	}
	key := info.Internal.BorrowedKey()
	if err := checkChain(info); err != nil {
		return nil, err
	}
	info.Internal.Complete()     // An interceptor may run the handler again; do not deadlock on the first run.
	if info.Internal.Refused() { // the call will be retried at the new owner
		return nil, r.errMoved(key)
	}
	sh := r.shardOf(info)
	c := &Context{Context: ctx, registry: r, sh: sh, info: info}
	if err := r.acquire(c, key, queued); err != nil {
		return nil, err
	}
	info.Internal.OnComplete((*releaser)(c))
	if queued != nil {
		queued.Running()
	}
	if c.timer = info.Metadata[timerMetadata]; c.timer != "" && !r.hasTimer(sh, c.entity, c.timer) {
		return nil, nil
	}
	return c, nil
}

// queuedOf returns the hooks by which the handler of ctx tells the node that its call waits or
// runs. It returns nil if the call holds neither an admission slot nor a place in its sender's
// order.
func queuedOf(ctx context.Context) execution.Queued {
	queued, _ := ctx.Value(execution.QueuedKey{}).(execution.Queued)
	return queued
}

// fetch returns the encoded state, from the store if necessary. It returns nil if the state is
// decoded already, or if there is none.
func (c *Context) fetch() (raw []byte, err error) {
	e, r := c.entity, c.registry
	r.dropIfStale(e)
	if e.state != nil || e.raw != nil || r.store == nil {
		return e.raw, nil
	}
	if raw, e.version, err = r.store.Load(c, r.name, e.key); err != nil {
		return nil, dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "the state of %s %.128q could not be loaded: %v", r.name, e.key, storeText(err)), true)
	}
	e.saved = stateHash(raw)
	return raw, nil
}

// load ensures that the entity's state is decoded in memory.
func (c *Context) load() error {
	e, r := c.entity, c.registry
	raw, err := c.fetch()
	if err != nil || e.state != nil {
		return err
	}
	if raw == nil {
		e.state = r.newState()
		if r.store != nil { // a new entity is saved only once it changes
			if raw, err := rpc.EncodeSorted(nil, e.state); err == nil {
				e.saved = stateHash(raw)
			}
		}
		return nil
	}
	if isLost(raw) {
		return rpc.Errorf(rpc.Internal, "the state of %s %.128q was lost in a move: %s; %[1]s%[4]s deletes it", r.name, e.key, raw[1:], deleteMethod)
	}
	state, err := r.decode(raw)
	if err != nil { // keep raw: another version of the application may be able to decode it
		e.raw = raw
		return rpc.Errorf(rpc.Internal, "the state of %s %.128q does not fit its type: %v; %[1]s%[4]s deletes it", r.name, e.key, err, deleteMethod)
	}
	e.state, e.raw = state, nil
	return nil
}

// commit takes the handler's error and returns the caller's. It saves the state if err is nil. It
// applies the timer changes, unless the kind has a store and the handler or the save failed.
func (c *Context) commit(err error) error {
	e, r := c.entity, c.registry
	if err == nil {
		if err = c.save(); err != nil {
			return err // a timer that made this call is retried
		}
	}
	if c.timer != "" {
		r.removeTimer(c.sh, e, c.timer)
	}
	if err == nil || r.store == nil { // with a store, a failed call is rolled back
		c.applyTimers()
	}
	if c.forget && err == nil {
		r.stopTimers(c.sh, e)
	}
	return err
}

// save writes a changed state to the store, if there is one, or deletes the state after Forget.
func (c *Context) save() error {
	e, r := c.entity, c.registry
	if r.store == nil {
		if c.forget {
			e.state, e.raw = nil, nil
		}
		return nil
	}
	var raw []byte
	if !c.forget {
		var err error
		if raw, err = rpc.EncodeSorted(nil, e.state); err != nil {
			return rpc.Errorf(rpc.Internal, "the state of %s %.128q cannot be saved: %v", r.name, e.key, err)
		}
	}
	if hash := stateHash(raw); hash != e.saved {
		next, err := r.store.Save(c, r.name, e.key, raw, e.version)
		switch {
		case err != nil && finite(err) && errors.Is(err, ErrConflict):
			return rpc.Errorf(rpc.Unavailable, "another node has served %s %.128q meanwhile; nothing was changed", r.name, e.key)
		case err != nil:
			return rpc.Errorf(rpc.Unavailable, "the state of %s %.128q could not be saved: %v", r.name, e.key, storeText(err))
		}
		e.version, e.saved = next, hash
		if c.info.Failover {
			r.scheduleReload(e.key)
		}
	}
	c.cacheable = !c.forget && !c.info.Failover // the owner may return and change it at any time
	return nil
}

// finite reports whether err's tree of wrapped errors is finite.
func finite(err error) bool { return execution.Walk(err, func(error) {}) }

// storeText returns the text of a store's error, even if that wraps itself.
func storeText(err error) string {
	if !finite(err) {
		return execution.UnboundedText(err)
	}
	return fmt.Sprint(err)
}

var seed = maphash.MakeSeed()

// stateHash returns a nonzero hash of an encoded state, or 0 for nil.
func stateHash(state []byte) uint64 {
	if state == nil {
		return 0
	}
	return maphash.Bytes(seed, state) | 1
}
