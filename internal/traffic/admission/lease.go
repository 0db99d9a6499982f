package admission

import (
	"container/list"
	"context"
	"time"
)

// Lease is the permission that a caller grants to start its work. While a lease has lapsed, other work passes the waiters that need it.
// Those keep their place and their deadline, hold no slot, and do not count in predicted waits. A Lease is comparable.
type Lease interface {
	Valid() bool
	// Await returns once the lease is valid. If it fails, the parked waiters get its error.
	Await(ctx context.Context) error
}

// parkedWaiters were taken out of the lanes because one lease had lapsed.
//
// Invariant: while it is in Queue.parked, it has waiters, and one goroutine awaits the lease.
type parkedWaiters struct {
	waiters list.List
	cancel  context.CancelFunc // ends that goroutine
}

func (w *Waiter) hasLapsed() bool { return w.work.Lease != nil && !w.work.Lease.Valid() }

// parkLocked moves w from the lanes to the parkedWaiters of its lease.
func (q *Queue) parkLocked(w *Waiter) {
	lease := w.work.Lease
	q.unlinkLocked(w)
	if q.parked[lease] == nil {
		ctx, cancel := context.WithCancel(context.Background())
		l := &parkedWaiters{cancel: cancel}
		q.parked[lease] = l
		go func() { q.unpark(l, lease.Await(ctx)) }()
	}
	w.parked = q.parked[lease]
	w.place = w.parked.waiters.PushBack(w)
}

// removeParkedLocked reports whether w was parked.
func (q *Queue) removeParkedLocked(w *Waiter) bool {
	l := w.parked
	if l == nil {
		return false
	}
	w.parked = nil
	if l.waiters.Remove(w.place); l.waiters.Len() == 0 {
		l.cancel()
		delete(q.parked, w.work.Lease)
	}
	return true
}

// unpark returns the waiters to their places, or fails them with err.
func (q *Queue) unpark(l *parkedWaiters, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Since(q.created)
	var previous *Waiter
	for l.waiters.Len() > 0 {
		w := l.waiters.Front().Value.(*Waiter)
		if err != nil {
			q.removeLocked(w, err)
			continue
		}
		q.removeParkedLocked(w)
		q.pushLocked(w, previous, now)
		previous = w
	}
	q.dispatchLocked(now)
}
