package entity

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/rpc"
)

// Context is the context of a call while it has an entity. It is valid until the handler returns.
type Context struct {
	context.Context
	population *population
	at         *part
	entity     *entity
	about      *rpc.Info
	forget     bool
	running    bool   // the handler has begun and not returned
	kept       bool   // the state is that of the store, if there is one
	timer      string // the timer that makes the call; empty: none
	timers     []timerChange
	turn       atomic.Uint64 // id of the turn in call chains; 0 until it makes a call
}

// Key returns the key of the entity.
func (c *Context) Key() string { return c.entity.key }

// Info returns what is known of the call and its caller.
func (c *Context) Info() *rpc.Info { return c.about }

// Forget ends the entity once the handler has returned without an error: its state and its timers
// are gone, also from the store. Its next call begins with a new state.
func (c *Context) Forget() { c.forget = true }

// Value implements context.Context.
func (c *Context) Value(key any) any {
	if key == (execution.ChainKey{}) {
		return c.chain()
	}
	return c.Context.Value(key)
}

// turnEnd ends the turn of a call when its reply is encoded, which may be part of the state.
type turnEnd Context

// CallEnded implements rpc.Ender.
func (c *turnEnd) CallEnded(execution.Internal) {
	if !c.kept && c.population.store != nil { // the next call loads what was saved
		c.entity.state, c.entity.raw = nil, nil
	}
	if c.running && c.timer != "" { // it has panicked, and would do so again
		c.population.endTimer(c.at, c.entity, c.timer)
	}
	c.population.leave(c.at, c.entity)
}

// begin waits for the turn of a call. It returns a nil context if there is nothing to do.
func (p *population) begin(ctx context.Context, queued execution.Queued) (*Context, error) {
	about, ok := rpc.InfoFrom(ctx)
	if !ok || !about.Keyed {
		return nil, rpc.Errorf(rpc.InvalidArgument, "a call of %s needs the key of the entity", p.name)
	}
	if !about.Caller.Member && about.Metadata[timerMetadata] != "" {
		return nil, rpc.Errorf(rpc.PermissionDenied, "the metadata %s is the mesh's own", timerMetadata)
	}
	key := about.BorrowedKey()
	if err := checkChain(about); err != nil {
		return nil, err
	}
	about.End()          // an interceptor may run the handler again, which must not wait for its own turn
	if about.Refused() { // nor run here, if it is going to run at the new owner
		return nil, p.errMoved(key)
	}
	at := p.partOf(about)
	c := &Context{Context: ctx, population: p, at: at, about: about}
	if err := p.enter(c, key, queued); err != nil {
		return nil, err
	}
	about.OnEnd((*turnEnd)(c))
	if queued != nil {
		queued.Running()
	}
	if c.timer = about.Metadata[timerMetadata]; c.timer != "" && !p.hasTimer(at, c.entity, c.timer) {
		return nil, nil
	}
	return c, nil
}

// queuedOf returns what the node wants to be told of a call's progress, or nil.
func queuedOf(ctx context.Context) execution.Queued {
	queued, _ := ctx.Value(execution.QueuedKey{}).(execution.Queued)
	return queued
}

// fetch returns the encoded state, from the store if necessary. It returns nil if the state is
// decoded already, or if there is none.
func (c *Context) fetch() (raw []byte, err error) {
	e, p := c.entity, c.population
	p.dropDoubtful(e)
	if e.state != nil || e.raw != nil || p.store == nil {
		return e.raw, nil
	}
	if raw, e.version, err = p.store.Load(c, p.name, e.key); err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "the state of %s %.128q could not be loaded: %v", p.name, e.key, storeText(err)).MarkNotExecuted(true)
	}
	e.saved = sum(raw)
	return raw, nil
}

// load sees to it that the entity has its state.
func (c *Context) load() error {
	e, p := c.entity, c.population
	raw, err := c.fetch()
	if err != nil || e.state != nil {
		return err
	}
	if raw == nil {
		e.state = p.fresh()
		if p.store != nil { // a new entity is saved once it is changed
			if raw, err := rpc.EncodeSorted(nil, e.state); err == nil {
				e.saved = sum(raw)
			}
		}
		return nil
	}
	if isLost(raw) {
		return rpc.Errorf(rpc.Internal, "the state of %s %.128q was lost in a move: %s; %[1]s%[4]s deletes it", p.name, e.key, raw[1:], deleteMethod)
	}
	state, err := p.decode(raw)
	if err != nil { // raw stays, because another version of the program may know the type
		e.raw = raw
		return rpc.Errorf(rpc.Internal, "the state of %s %.128q does not fit its type: %v; %[1]s%[4]s deletes it", p.name, e.key, err, deleteMethod)
	}
	e.state, e.raw = state, nil
	return nil
}

// keep saves the state after the handler has returned err, and returns the error for the caller.
func (c *Context) keep(err error) error {
	e, p := c.entity, c.population
	if err == nil {
		if err = c.save(); err != nil {
			return err // a timer that made the call tries again
		}
	}
	if c.timer != "" {
		p.endTimer(c.at, e, c.timer)
	}
	if err == nil || p.store == nil { // else its changes are undone
		c.applyTimers()
	}
	if c.forget && err == nil {
		p.stopTimers(c.at, e)
	}
	return err
}

// save brings the state into the store, if there is one, or ends the entity.
func (c *Context) save() error {
	e, p := c.entity, c.population
	if p.store == nil {
		if c.forget {
			e.state, e.raw = nil, nil
		}
		return nil
	}
	var raw []byte
	if !c.forget {
		var err error
		if raw, err = rpc.EncodeSorted(nil, e.state); err != nil {
			return rpc.Errorf(rpc.Internal, "the state of %s %.128q cannot be saved: %v", p.name, e.key, err)
		}
	}
	if hash := sum(raw); hash != e.saved {
		next, err := p.store.Save(c, p.name, e.key, raw, e.version)
		switch {
		case err != nil && finite(err) && errors.Is(err, ErrConflict):
			return rpc.Errorf(rpc.Unavailable, "another node has served %s %.128q meanwhile; nothing was changed", p.name, e.key)
		case err != nil:
			return rpc.Errorf(rpc.Unavailable, "the state of %s %.128q could not be saved: %v", p.name, e.key, storeText(err))
		}
		e.version, e.saved = next, hash
		if c.about.Failover {
			p.passOn(e.key)
		}
	}
	c.kept = !c.forget && !c.about.Failover // the owner may be back and change it at any time
	return nil
}

// finite reports whether there is an end to the errors that err wraps.
func finite(err error) bool { return execution.Walk(err, func(error) {}) }

// storeText returns the text of a store's error, even if that wraps itself.
func storeText(err error) string {
	if !finite(err) {
		return execution.Endless(err)
	}
	return fmt.Sprint(err)
}

var seed = maphash.MakeSeed()

// sum returns a hash of an encoded state, and 0 for none.
func sum(state []byte) uint64 {
	if state == nil {
		return 0
	}
	return maphash.Bytes(seed, state) | 1
}
