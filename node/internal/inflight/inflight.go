// Package inflight counts in-flight operations, so that a shutdown can wait for them.
package inflight

import (
	"sync"
	"sync/atomic"
)

// Counter counts in-flight calls, and rejects new ones after Close. It is lock-free, because every
// call updates it twice.
type Counter struct {
	state   atomic.Int64 // the in-flight count, plus closedBit
	once    sync.Once
	drained chan struct{}
}

// closedBit is set in Counter.state by Close.
const closedBit = 1 << 62

func New() *Counter { return &Counter{drained: make(chan struct{})} }

// Enter counts a call and returns true, unless the counter is closed.
func (c *Counter) Enter() bool {
	if c.state.Add(1)&closedBit == 0 {
		return true
	}
	c.Leave()
	return false
}

// Leave records that a call has completed. Call it once for each successful Enter.
func (c *Counter) Leave() {
	if c.state.Add(-1) == closedBit {
		c.once.Do(func() { close(c.drained) })
	}
}

func (c *Counter) IsClosed() bool { return c.state.Load()&closedBit != 0 }

// Close rejects further calls, and returns a channel that is closed when the count reaches zero.
func (c *Counter) Close() <-chan struct{} {
	if c.state.Or(closedBit) == 0 {
		c.once.Do(func() { close(c.drained) })
	}
	return c.drained
}
