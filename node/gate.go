package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/rpc"
)

// gate admits the calls by key of a service whose state moves with its partitions.
//
// Invariant: calls enter a partition only while it is open. Those that its own calls make may enter
// until it is sealed. Then each call that ran there has ended, or its caller gets an error. So the
// state that is exported has everything that a caller was told.
type gate struct {
	takeovers bool // next owners serve calls while the owner is gone
	doors     []atomic.Uint64

	mu      sync.Mutex
	waiting map[uint32]chan struct{} // by partition: closed when it opens, is lost, or is empty
	streams map[*gatedStream]struct{}
}

// A door is one partition. Its upper half counts how often calls were cut short there. doorOpen
// says that calls may enter, and doorHere that the state is here and not sealed. The rest is the
// number of calls inside.
const (
	doorOpen  = 1 << 31
	doorHere  = 1 << 30
	doorCalls = doorHere - 1
	doorCut   = 1 << 32
)

// pass is a call's way through a gate. The zero pass is that of a call without a gate.
type pass struct {
	gate      *gate
	partition uint32
	cuts      uint32
}

// gatedStream is a stream that ends when its partition is shut.
type gatedStream struct {
	partition uint32
	end       func()
}

func newGate(partitions uint32, takeovers bool) *gate {
	return &gate{
		takeovers: takeovers, doors: make([]atomic.Uint64, partitions),
		waiting: make(map[uint32]chan struct{}), streams: make(map[*gatedStream]struct{}),
	}
}

// enter admits a call. If its partition is shut, enter returns a channel instead. That is closed
// when it is worth while to look again.
func (g *gate) enter(partition uint32) (pass, <-chan struct{}) {
	if p, ok := g.tryEnter(partition, doorOpen); ok {
		return p, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if p, ok := g.tryEnter(partition, doorOpen); ok {
		return p, nil
	}
	return pass{}, g.changeLocked(partition)
}

// changeLocked returns a channel that is closed when the partition opens, is lost, or is empty.
func (g *gate) changeLocked(partition uint32) <-chan struct{} {
	if g.waiting[partition] == nil {
		g.waiting[partition] = make(chan struct{})
	}
	return g.waiting[partition]
}

// tryEnter admits a call if the partition is open. With doorHere, it also does so as long as the
// partition is not sealed.
func (g *gate) tryEnter(partition uint32, how uint64) (pass, bool) {
	door := &g.doors[partition]
	for {
		now := door.Load()
		if now&how == 0 {
			return pass{}, false
		}
		if door.CompareAndSwap(now, now+1) {
			return pass{g, partition, uint32(now / doorCut)}, true
		}
	}
}

// leave ends a call. It returns false if the call was cut short, and what it did may be lost.
func (p pass) leave() bool {
	if p.gate == nil {
		return true
	}
	door := &p.gate.doors[p.partition]
	for {
		now := door.Load()
		if uint32(now/doorCut) != p.cuts {
			return false
		}
		if !door.CompareAndSwap(now, now-1) {
			continue
		}
		if (now-1)&(doorOpen|doorCalls) == 0 { // somebody may wait to export it
			p.gate.mu.Lock()
			p.gate.wakeLocked(p.partition)
			p.gate.mu.Unlock()
		}
		return true
	}
}

// open lets calls enter partitions.
func (g *gate) open(partitions ...uint32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range partitions {
		g.doors[p].Or(doorOpen | doorHere)
		g.wakeLocked(p)
	}
}

func (g *gate) wakeLocked(p uint32) {
	if ch := g.waiting[p]; ch != nil {
		close(ch)
		delete(g.waiting, p)
	}
}

// shut lets no more calls enter partitions, ascending, and ends their streams.
func (g *gate) shut(partitions []uint32) {
	g.mu.Lock()
	for _, p := range partitions {
		g.doors[p].And(^uint64(doorOpen))
		g.wakeLocked(p)
	}
	var ends []func()
	for s := range g.streams {
		if _, lost := slices.BinarySearch(partitions, s.partition); lost {
			ends = append(ends, s.end)
		}
	}
	g.mu.Unlock()
	for _, end := range ends {
		end()
	}
}

// isOpen reports whether calls may enter a partition.
func (g *gate) isOpen(partition uint32) bool { return g.doors[partition].Load()&doorOpen != 0 }

// forget ends that calls from inside may enter partitions that are still shut. By then their new
// owner has their state, or has begun without it.
func (g *gate) forget(partitions []uint32) {
	for _, p := range partitions {
		door := &g.doors[p]
		for now := door.Load(); now&doorOpen == 0 && now&doorHere != 0; now = door.Load() {
			if door.CompareAndSwap(now, now&^doorHere) {
				break
			}
		}
	}
}

// trySeal seals a partition that is shut, if no call runs there.
func (g *gate) trySeal(partition uint32) bool {
	door := &g.doors[partition]
	for now := door.Load(); now&(doorOpen|doorCalls) == 0; now = door.Load() {
		if door.CompareAndSwap(now, now&^doorHere) {
			return true
		}
	}
	return false
}

// seal waits until no call runs in a partition that is shut, and lets none enter any more. At the
// end of patience it cuts short those that still run, and returns how many these are. ok is false
// if the partition is open again, or ctx ended first.
func (g *gate) seal(ctx, patience context.Context, partition uint32) (cut int, ok bool) {
	door := &g.doors[partition]
	for {
		g.mu.Lock()
		now := door.Load()
		late := patience.Err() != nil && ctx.Err() == nil
		switch calls := now & doorCalls; {
		case now&doorOpen != 0:
			g.mu.Unlock()
			return 0, false
		case calls == 0 || late:
			next := now - calls - now&doorHere
			if calls > 0 {
				next += doorCut
			}
			g.mu.Unlock()
			if door.CompareAndSwap(now, next) {
				return int(calls), true
			}
			continue
		}
		change := g.changeLocked(partition)
		g.mu.Unlock()
		select {
		case <-change:
		case <-patience.Done():
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return 0, false
		}
	}
}

// endWhenShut calls end when the pass's partition is shut. The returned function forgets that.
func (p pass) endWhenShut(end func()) (forget func()) {
	g := p.gate
	if g == nil {
		return func() {}
	}
	s := &gatedStream{p.partition, end}
	g.mu.Lock()
	g.streams[s] = struct{}{}
	open := g.isOpen(p.partition)
	g.mu.Unlock()
	if !open {
		end()
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.streams, s)
	}
}

// errMoved is what the caller gets when its call was cut short because the key moves.
func errMoved(method string, partition uint32) *rpc.Error {
	return rpc.Errorf(rpc.Unavailable, "%s: the call took too long, and its key (partition %d) has moved to another node; its effect may be lost", method, partition)
}

// gateOf returns the gate of a service, or nil if its state does not move.
func (s *serving) gateOf(service uint64) *gate {
	if all := s.gates.Load(); all != nil {
		return (*all)[service]
	}
	return nil
}

// enterFromInside lets a call enter a partition that this node has just lost, if the handler of
// another call with such state makes it. That one may be waited for before the new owner gets the
// state, and so could wait for itself.
func (s *serving) enterFromInside(ctx context.Context, service uint64, key *info) bool {
	g := s.gateOf(service)
	if g == nil || g.doors[key.partition].Load()&doorHere == 0 {
		return false
	}
	served, ok := rpc.InfoFrom(ctx)
	if !ok || !served.Keyed || s.gateOf(rpc.ServiceID(rpc.ServiceOf(served.Method))) == nil {
		return false
	}
	key.pass, ok = g.tryEnter(key.partition, doorHere)
	return ok
}

// enterPartition lets a call by key into its partition, which this node owns in v. If the state of
// the partition is not here yet, it returns a channel instead. That is closed when it is worth
// while to look again.
func (s *serving) enterPartition(v *view, service uint64, key *info) (again <-chan struct{}) {
	if v.held != nil {
		if h := v.holds(service, key.partition); h != nil {
			return h.done
		}
	}
	if g := s.gateOf(service); g != nil {
		key.pass, again = g.enter(key.partition)
	}
	if again != nil && s.cfg.Sim.Hooks.Planted().ServeForeign && v.of(service).table.Owner(key.partition) != s.cfg.Name {
		return nil
	}
	return again
}

// mayTakeOver reports whether this node may serve calls of a service for an owner that is gone.
func (s *serving) mayTakeOver(service uint64) bool {
	g := s.gateOf(service)
	return g == nil || g.takeovers
}
