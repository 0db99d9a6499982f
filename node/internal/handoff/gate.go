package handoff

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// Gate admits the keyed calls of a service, by partition.
//
// Invariant: a partition is open, closing or sealed. Calls enter only while it is open, nested
// calls also while it is closing, and it is sealed only when no call is in flight, or by force.
type Gate struct {
	states  []atomic.Uint32 // flags and the in-flight count of each partition
	onEmpty func(uint32)    // called when the last call leaves a closing partition

	mu      sync.Mutex
	waiting map[uint32]chan struct{} // closed when the partition opens
	onClose map[uint32]map[*func()]struct{}
	tasks   map[uint32]int // see Set.RunTask
}

const (
	flagOpen     = 1 << 31
	flagUnsealed = 1 << 30
)

func newGate(partitions uint32, onEmpty func(uint32)) *Gate {
	return &Gate{
		states: make([]atomic.Uint32, partitions), onEmpty: onEmpty,
		waiting: map[uint32]chan struct{}{}, onClose: map[uint32]map[*func()]struct{}{}, tasks: map[uint32]int{},
	}
}

// Permit keeps a partition from being sealed, except by force. The zero Permit does nothing.
type Permit struct {
	gate      *Gate
	partition uint32
}

// Enter admits a call. If the partition is not open, it returns a channel instead, which is closed
// when the partition opens.
func (g *Gate) Enter(partition uint32) (Permit, <-chan struct{}) {
	if p, ok := g.tryEnter(partition, flagOpen); ok {
		return p, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if p, ok := g.tryEnter(partition, flagOpen); ok {
		return p, nil
	}
	if g.waiting[partition] == nil {
		g.waiting[partition] = make(chan struct{})
	}
	return Permit{}, g.waiting[partition]
}

// EnterNested admits a call unless the partition is sealed. It is for calls that may come from a handler or
// task with a permit, because the partition may be waiting for that permit.
func (g *Gate) EnterNested(partition uint32) (Permit, bool) {
	return g.tryEnter(partition, flagUnsealed)
}

func (g *Gate) tryEnter(partition, flag uint32) (Permit, bool) {
	state := &g.states[partition]
	for now := state.Load(); now&flag != 0; now = state.Load() {
		if state.CompareAndSwap(now, now+1) {
			return Permit{g, partition}, true
		}
	}
	return Permit{}, false
}

func (g *Gate) IsOpen(partition uint32) bool { return g.states[partition].Load()&flagOpen != 0 }

// IsSealed reports whether not even nested calls may enter a partition.
func (g *Gate) IsSealed(partition uint32) bool { return g.states[partition].Load()&flagUnsealed == 0 }

// Release removes the call from the partition's in-flight count. Call it once.
func (p Permit) Release() {
	if p.gate != nil && p.gate.states[p.partition].Add(^uint32(0)) == flagUnsealed {
		p.gate.onEmpty(p.partition)
	}
}

// OnClose runs f on a new goroutine when the partition is no longer open, unless stop is called
// first. Streams and tasks use it, because they would keep the partition from being sealed.
func (p Permit) OnClose(f func()) (stop func()) {
	g := p.gate
	if g == nil {
		return func() {}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.IsOpen(p.partition) {
		go f()
		return func() {}
	}
	if g.onClose[p.partition] == nil {
		g.onClose[p.partition] = map[*func()]struct{}{}
	}
	g.onClose[p.partition][&f] = struct{}{}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.onClose[p.partition], &f)
	}
}

func (g *Gate) open(partition uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.states[partition].Or(flagOpen | flagUnsealed)
	if opened := g.waiting[partition]; opened != nil {
		close(opened)
		delete(g.waiting, partition)
	}
}

func (g *Gate) close(partition uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.states[partition].And(^uint32(flagOpen))
	for f := range g.onClose[partition] {
		go (*f)()
	}
	delete(g.onClose, partition)
}

// trySeal seals a closing partition that has no calls in flight.
func (g *Gate) trySeal(partition uint32) bool {
	return g.states[partition].CompareAndSwap(flagUnsealed, 0)
}

// forceSeal seals a closing partition although calls are in flight.
func (g *Gate) forceSeal(partition uint32) { g.states[partition].And(^uint32(flagUnsealed)) }

// awaited returns the partitions that calls have waited for since they were last open, ascending.
func (g *Gate) awaited() []uint32 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Sorted(maps.Keys(g.waiting))
}
