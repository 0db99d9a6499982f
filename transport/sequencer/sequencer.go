// Package sequencer keeps calls from overtaking earlier one-way calls to the same key.
//
// This package is unstable: it serves packages transport and node, and any minor version may change it.
package sequencer

import (
	"context"
	"sync"
	"sync/atomic"
)

// Sequencer preserves the order of one sender's calls to one key, although each call runs on its
// own goroutine. A one-way call holds a Place until it is queued at its destination or has failed,
// and later calls to the key wait for it. Two-way calls delay no others, because their sender can
// wait for the reply. The zero value is ready to use.
//
// Invariant: last has the newest place of each key with an unfinished place, and keys is its size.
// A place is finished once it and all earlier places of its key are released.
type Sequencer struct {
	keys atomic.Int32

	mu   sync.Mutex
	last map[sequenceKey]*Place
}

type sequenceKey struct{ service, key string }

// Place is the position of a call in a Sequencer. A nil *Place neither waits nor delays others.
type Place struct {
	after <-chan struct{} // closed when the previous place is finished; nil: there is none

	owner    *Sequencer // nil: no later call waits for this one
	key      sequenceKey
	finished chan struct{}
	released atomic.Bool
	first    bool   // all earlier places are finished; guarded by owner.mu
	next     *Place // guarded by owner.mu
}

// Needed reports whether a call must Join. It takes no lock, and is false unless the call is
// one-way or a one-way call is pending.
func (s *Sequencer) Needed(oneWay bool) bool { return oneWay || s.keys.Load() > 0 }

// Join appends a call to the sequence of its service and key, and returns its Place, which a
// one-way call must Release. It returns nil for a two-way call that need not wait.
func (s *Sequencer) Join(service, key string, oneWay bool) *Place {
	id := sequenceKey{service, key}
	s.mu.Lock()
	defer s.mu.Unlock()
	prev := s.last[id]
	if !oneWay {
		if prev == nil {
			return nil
		}
		return &Place{after: prev.finished}
	}
	p := &Place{owner: s, key: id, finished: make(chan struct{}), first: prev == nil}
	if prev != nil {
		p.after, prev.next = prev.finished, p
	} else if s.keys.Add(1); s.last == nil {
		s.last = make(map[sequenceKey]*Place)
	}
	s.last[id] = p
	return p
}

// Ready reports whether Wait would return at once.
func (p *Place) Ready() bool {
	if p == nil || p.after == nil {
		return true
	}
	select {
	case <-p.after:
		return true
	default:
		return false
	}
}

// Wait blocks until all earlier places are released, or ctx is done.
func (p *Place) Wait(ctx context.Context) error {
	if p.Ready() {
		return nil
	}
	select {
	case <-p.after:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Held reports whether later calls wait for this place.
func (p *Place) Held() bool { return p != nil && p.owner != nil && !p.released.Load() }

// Release lets later calls proceed once all earlier places are released too. It is idempotent.
func (p *Place) Release() {
	if !p.Held() {
		return
	}
	s := p.owner
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.released.Swap(true) || !p.first {
		return
	}
	for p.released.Load() {
		close(p.finished)
		next := p.next
		if next == nil {
			delete(s.last, p.key)
			s.keys.Add(-1)
			return
		}
		p.next, next.first = nil, true // a slow call must not keep its successors in memory
		p = next
	}
}
