// Package callctx implements the context of an inbound call.
//
// This package is unstable: it serves packages transport and node, and any minor version may change it.
package callctx

import (
	"context"
	"errors"
	"sync"
	"time"
)

// Context is the context of an inbound call. It creates its channel and timer lazily, so an
// unused one allocates nothing. A Handler may embed it in its own value and pass it to
// Incoming.Bind.
//
// Invariant: err is set once. After that, done is closed (if it exists), and every function in
// after has been started.
type Context struct {
	deadline time.Time // zero: no deadline

	mu    sync.Mutex
	err   error
	done  chan struct{}
	timer *time.Timer
	after map[*func()]struct{} // not nil once AfterFunc has been called
}

// SetDeadline sets the deadline of a new context for a local call, which has no Incoming. The zero
// time means no deadline.
func (c *Context) SetDeadline(deadline time.Time) { c.deadline = deadline }

// Shorten moves the deadline to an earlier time. Only one goroutine may have used the context so far.
func (c *Context) Shorten(deadline time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = deadline
	if c.timer != nil && c.err == nil {
		c.timer.Reset(time.Until(deadline))
	}
}

func (c *Context) Deadline() (time.Time, bool) { return c.deadline, !c.deadline.IsZero() }

// Value implements context.Context. The transport stores no values.
func (c *Context) Value(any) any { return nil }

func (c *Context) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.done == nil {
		c.done = make(chan struct{})
		if c.err != nil {
			close(c.done)
		}
		c.startTimerLocked()
	}
	return c.done
}

func (c *Context) Err() error {
	c.mu.Lock()
	err := c.err
	c.mu.Unlock()
	if err == nil && !c.deadline.IsZero() && !time.Now().Before(c.deadline) {
		c.End(context.DeadlineExceeded)
		return c.Err()
	}
	if err == ErrAbandoned {
		return context.Canceled
	}
	return err
}

// AfterFunc is used by package context to cancel derived contexts without a goroutine for each.
func (c *Context) AfterFunc(f func()) (stop func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.after == nil {
		c.after = make(map[*func()]struct{})
	}
	if c.err != nil {
		go f()
		return func() bool { return false }
	}
	key := &f
	c.after[key] = struct{}{}
	c.startTimerLocked()
	return func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		_, waiting := c.after[key]
		delete(c.after, key)
		return waiting
	}
}

func (c *Context) startTimerLocked() {
	if c.timer == nil && c.err == nil && !c.deadline.IsZero() {
		c.timer = time.AfterFunc(time.Until(c.deadline), func() { c.End(context.DeadlineExceeded) })
	}
}

// ErrAbandoned is context.Canceled for an attempt whose caller may be retrying it. Err never returns it.
var ErrAbandoned = errors.New("the attempt was abandoned")

// Abandoned reports whether the context has ended with ErrAbandoned.
func (c *Context) Abandoned() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err == ErrAbandoned
}

// End cancels the context with err, which is context.Canceled, context.DeadlineExceeded or ErrAbandoned. Only the
// first call has an effect.
func (c *Context) End(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return
	}
	c.err = err
	if c.done != nil {
		close(c.done)
	}
	if c.timer != nil {
		c.timer.Stop()
	}
	for f := range c.after {
		go (*f)()
	}
	clear(c.after)
}
