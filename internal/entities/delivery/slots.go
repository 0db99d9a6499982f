package delivery

import (
	"sync"
	"time"

	"github.com/meshnode/meshnode/store"
)

const (
	// maxActive limits the deliveries of a node that are not slow.
	maxActive = 256
	// slowAfter is when a delivery counts as slow, and stops counting against maxActive.
	slowAfter = 250 * time.Millisecond
	// maxDeliveries limits all deliveries of a node, and so its memory.
	maxDeliveries = 2048
	// Messages to a kind or a target with this many slow deliveries are postponed.
	maxSlowPerKind, maxSlowPerTarget = 512, 8
)

// slots bounds the concurrent deliveries of a node, so that slow targets cannot occupy all of them.
//
// Invariant: active ≤ total. The other deliveries are slow; the maps count them, and hold no zeros.
type slots struct {
	freed chan struct{} // receives a value when free may have increased

	mu            sync.Mutex
	active, total int
	slowKinds     map[string]int
	slowTargets   map[store.EntityID]int
}

func newSlots() *slots {
	return &slots{freed: make(chan struct{}, 1), slowKinds: map[string]int{}, slowTargets: map[store.EntityID]int{}}
}

// free returns the number of deliveries that may start.
func (s *slots) free() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return min(maxActive-s.active, maxDeliveries-s.total)
}

// acquire takes a slot until release is called. congested means that the target or its kind has too
// many slow deliveries.
func (s *slots) acquire(target store.EntityID) (release func(), congested bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active++
	s.total++
	slow, released := false, false
	timer := time.AfterFunc(slowAfter, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !released {
			slow = true
			s.addSlowLocked(target, 1)
			signal(s.freed)
		}
	})
	return func() {
		timer.Stop()
		s.mu.Lock()
		defer s.mu.Unlock()
		if released = true; slow {
			s.addSlowLocked(target, -1)
		}
		s.active--
		s.total--
		signal(s.freed)
	}, s.slowKinds[target.Kind] >= maxSlowPerKind || s.slowTargets[target] >= maxSlowPerTarget
}

func (s *slots) addSlowLocked(target store.EntityID, n int) {
	s.active -= n
	if s.slowKinds[target.Kind] += n; s.slowKinds[target.Kind] == 0 {
		delete(s.slowKinds, target.Kind)
	}
	if s.slowTargets[target] += n; s.slowTargets[target] == 0 {
		delete(s.slowTargets, target)
	}
}

// signal sends on a channel with a buffer of one, unless a value is already waiting.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
