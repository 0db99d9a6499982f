package entity

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/runtime"
	"github.com/meshnode/meshnode/entity/internal/realtime"
	"github.com/meshnode/meshnode/rpc"
)

// Context is the context of one run of a handler. Pass it to the calls and messages that the handler makes.
// It is safe for concurrent use. Wait for the goroutines that use it: if the handler returns while one of
// their operations is pending, the call fails with Internal. Later effects fail and are logged, and fail the call too
// unless its commit has begun.
type Context struct {
	context.Context
	run      *runtime.Run
	realtime *realtime.Kind
}

// AfterFunc is context.AfterFunc. Package context uses it to cancel derived contexts without a goroutine.
func (c *Context) AfterFunc(f func()) (stop func() bool) { return c.run.AfterFunc(f) }

// Key returns the key of the entity.
func (c *Context) Key() string { return c.run.Key() }

// Now returns the time on the clocks of most members, by which timers fire. Use it instead of time.Now to compute the time for At.
func (c *Context) Now() time.Time { return c.run.Now() }

// Caller returns the original caller, or the sender of the message, with a user's claims. rpc.InfoFrom has more details.
func (c *Context) Caller() rpc.Identity {
	info, _ := rpc.InfoFrom(c)
	return info.Caller
}

// CallID identifies the call: it differs between kinds, keys, calls and the ticks of a timer. Pass it to
// external systems as an idempotency key. It is the same in each run of a call to a durable entity, and in
// each delivery of a message. It has 32 hex digits.
func (c *Context) CallID() string { return c.run.CallID() }

// Version returns the version of the state that the handler has received, or 0 for a new or
// in-memory entity. It first waits until that state is committed; a handler must return its error.
//
// Each change of a durable entity gets a higher version, also after a deletion. So an external
// system can use it as a fencing token, and reject writes with a lower one. It fences older states,
// not concurrent runs: two nodes may run handlers on the same version, and only one commits.
func (c *Context) Version() (uint64, error) { return c.run.Version(c) }

// Delete deletes the entity's state, rows and timers if the call succeeds. The next call starts with a new state.
func (c *Context) Delete() { c.run.Delete() }

// CancelTimer cancels the entity's timer with that name, if there is one. Once the call has
// succeeded, the timer has no further effect, even if it was already due.
func (c *Context) CancelTimer(name string) { _ = c.run.SetTimer(backend.Timer{Name: name}) }

// Cache returns the entity's one cached value: something derived from the state that is never stored, such
// as a parsed document. If the previous run has not left a *T, Cache calls build and returns its results.
//
// A handler that calls Cache must keep the value in step with its changes to the state. Do not keep
// pointers into the state in it: the next run has another copy, so writes through them are lost. The value is
// dropped if a handler changes the state or a row without calling Cache, and by a failed run, a conflict, an
// eviction or a move. A query always builds its own.
func Cache[T any](ctx *Context, build func() (*T, error)) (value *T, err error) {
	value, ok := ctx.run.Cache().(*T)
	if !ok {
		if value, err = build(); err != nil {
			return nil, err
		}
	}
	ctx.run.SetCache(value)
	return value, nil
}
