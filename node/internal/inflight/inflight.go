// Package inflight counts in-flight operations, so that a shutdown can wait for them.
package inflight

import (
	"sync"
	"sync/atomic"
)

// Counter counts calls in flight and can be shut. It has no lock because every call passes it
// twice.
type Counter struct {
	state   atomic.Int64 // calls inside, and the bit inFlightShut
	once    sync.Once
	drained chan struct{}
}

// closedBit is set in the state of a gate that is shut.
const closedBit = 1 << 62

func New() *Counter { return &Counter{drained: make(chan struct{})} }

// Enter counts a call, unless the gate is shut.
func (g *Counter) Enter() bool {
	if g.state.Add(1)&closedBit == 0 {
		return true
	}
	g.Leave()
	return false
}

// Leave ends a call that entered.
func (g *Counter) Leave() {
	if g.state.Add(-1) == closedBit {
		g.once.Do(func() { close(g.drained) })
	}
}

// IsClosed reports whether the gate is shut.
func (g *Counter) IsClosed() bool { return g.state.Load()&closedBit != 0 }

// Close shuts the gate and returns a channel that is closed when the last call has left.
func (g *Counter) Close() <-chan struct{} {
	if g.state.Or(closedBit) == 0 {
		g.once.Do(func() { close(g.drained) })
	}
	return g.drained
}
