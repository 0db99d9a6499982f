package replica

import (
	"sync"
	"time"
)

// Clock is a node's estimate of store time, in Unix microseconds. It reads no wall clock: it advances with
// the monotonic clock, from the latest time that the node has seen in the log or from another node. It is
// safe for concurrent use.
//
// Invariant: it never decreases. It is exact once it descends from a clock that has run without interruption
// since the store was created or advanced. Otherwise it has resumed from the log, and lacks some downtime.
type Clock struct {
	mu     sync.Mutex
	latest int64
	at     time.Time // when the clock showed latest; zero before the first observation
	exact  bool
}

// Observe moves the clock forward to t. exact says whether t is.
func (c *Clock) Observe(t int64, exact bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.exact = c.exact || exact
	if c.at.IsZero() || t > c.nowLocked() {
		c.latest = t
		c.at = time.Now()
	}
}

func (c *Clock) nowLocked() int64 {
	if c.at.IsZero() {
		return 0
	}
	return c.latest + time.Since(c.at).Microseconds()
}

// Now returns the time, and whether it is exact.
func (c *Clock) Now() (t int64, exact bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nowLocked(), c.exact
}

// Stamp returns the value that a message carries to Merge on another node.
func (c *Clock) Stamp() uint64 {
	if t, exact := c.Now(); exact {
		return uint64(t)
	}
	return 0
}

// Merge observes the Stamp of another node of the same group.
func (c *Clock) Merge(stamp uint64) {
	if stamp != 0 {
		c.Observe(int64(stamp), true)
	}
}
