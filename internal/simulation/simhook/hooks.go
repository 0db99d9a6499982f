package simhook

import (
	"time"

	"github.com/meshnode/meshnode/internal/simulation/faultinject"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport"
)

// Hooks are passed to a node by the simulator. A nil *Hooks changes nothing.
type Hooks struct {
	// Tables, if not nil, creates the tables for all nodes, which otherwise create their own.
	Tables *Tables
	// Published, if not nil, is called with each change of the node's table before the node uses
	// the new one. It must not use the node.
	Published func(old, next *router.Table)
	// Bugs are the injected bugs.
	Bugs faultinject.Bugs
	// FailTest, if not nil, fails the test that runs the node. It turns on development checks.
	FailTest func(error)
}

// TestFailer returns h.FailTest, or nil if h is nil.
func (h *Hooks) TestFailer() func(error) {
	if h == nil {
		return nil
	}
	return h.FailTest
}

// Planted returns h.Bugs, or no bugs if h is nil.
func (h *Hooks) Planted() faultinject.Bugs {
	if h == nil {
		return faultinject.Bugs{}
	}
	return h.Bugs
}

// With returns the same table as old.With(members), possibly a shared one.
func (h *Hooks) With(old *router.Table, members []router.Member) (*router.Table, error) {
	if h == nil || h.Tables == nil {
		return old.With(members)
	}
	return h.Tables.With(old, members)
}

// Publish passes a node's table change to the Published hook, if it is set and old != next.
func (h *Hooks) Publish(old, next *router.Table) {
	if h != nil && h.Published != nil && old != next {
		h.Published(old, next)
	}
}

// Accounts reports whether nodes should record which partitions each table change moved.
func (h *Hooks) Accounts() bool { return h == nil || h.Tables == nil || !h.Tables.later.Load() }

// Diff returns the same moves as next.Diff(old). The caller must not change them.
func (h *Hooks) Diff(old, next *router.Table) (router.Moves, error) {
	if h == nil || h.Tables == nil {
		return next.Diff(old)
	}
	return h.Tables.Diff(old, next)
}

// Network is the transport.Network of a simulated node. It carries the simulator's settings to the
// node, so that they need no place in the public node.Config.
type Network struct {
	transport.Network
	Seed  uint64 // of all randomness in the node; 0: the current time
	Hooks *Hooks // may be nil
}

// Unwrap splits network into its simulator settings and the plain network. If it carries no seed,
// the returned Seed is the current time.
func Unwrap(network transport.Network) (Network, transport.Network) {
	sim, ok := network.(Network)
	if ok {
		network = sim.Network
	}
	if sim.Seed == 0 {
		sim.Seed = uint64(time.Now().UnixNano())
	}
	return sim, network
}
