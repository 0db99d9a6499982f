package limiter

import (
	"math"
	"sync"
	"time"
)

// reservationTime is after how long a start counts as failed, unless its Acquire has arrived or a pause holds that.
const reservationTime = time.Minute

// reservations has the runs that were promised a place in a backlog, and whose Acquire is on its way.
//
// Invariant: each has a timer that removes it, and no key is without one.
type reservations struct {
	paused func() bool
	mu     sync.Mutex
	byKey  map[string]map[string]*time.Timer // by run
}

// add reports whether the run has one of a number of places.
func (r *reservations) add(t Ticket, places int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	runs := r.byKey[t.Key]
	switch {
	case runs[t.Run] != nil:
		return true
	case len(runs) >= places:
		return false
	case runs == nil:
		runs = map[string]*time.Timer{}
		r.byKey[t.Key] = runs
	}
	runs[t.Run] = time.AfterFunc(reservationTime, func() {
		if r.remove(t) && r.paused() {
			r.add(t, math.MaxInt)
		}
	})
	return true
}

// remove reports whether the run had a place.
func (r *reservations) remove(t Ticket) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	runs := r.byKey[t.Key]
	timer := runs[t.Run]
	if timer == nil {
		return false
	}
	timer.Stop()
	delete(runs, t.Run)
	if len(runs) == 0 {
		delete(r.byKey, t.Key)
	}
	return true
}
