package admission

import (
	"container/list"
	"context"
	"time"
)

// Lease is a caller's permission to start its work. While a lease has lapsed, other work passes the waiters that need it.
// Those keep their place and their deadline, hold no slot, and do not count in predicted waits. A Lease is comparable.
type Lease interface {
	Valid() bool
	// Await returns once the lease is valid. If it fails, the waiters that were passed get its error.
	Await(ctx context.Context) error
}

// lapse holds the waiters that were passed because one lease had lapsed.
//
// Invariant: while it is in Queue.lapses, it has waiters, and one goroutine awaits the lease.
type lapse struct {
	waiters list.List
	cancel  context.CancelFunc // ends that goroutine
}

func (w *Waiter) hasLapsed() bool { return w.work.Lease != nil && !w.work.Lease.Valid() }

// passLocked moves w from the lanes to the lapse of its lease.
func (q *Queue) passLocked(w *Waiter) {
	lease := w.work.Lease
	q.unlinkLocked(w)
	if q.lapses[lease] == nil {
		ctx, cancel := context.WithCancel(context.Background())
		l := &lapse{cancel: cancel}
		q.lapses[lease] = l
		go func() { q.endLapse(l, lease.Await(ctx)) }()
	}
	w.lapse = q.lapses[lease]
	w.place = w.lapse.waiters.PushBack(w)
}

// leaveLapseLocked reports whether w was in a lapse.
func (q *Queue) leaveLapseLocked(w *Waiter) bool {
	l := w.lapse
	if l == nil {
		return false
	}
	w.lapse = nil
	if l.waiters.Remove(w.place); l.waiters.Len() == 0 {
		l.cancel()
		delete(q.lapses, w.work.Lease)
	}
	return true
}

// endLapse returns the waiters to their places, or fails them with err.
func (q *Queue) endLapse(l *lapse, err error) {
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
		q.leaveLapseLocked(w)
		q.pushLocked(w, previous, now)
		previous = w
	}
	q.dispatchLocked(now)
}
