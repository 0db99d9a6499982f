package admission

import "container/list"

const (
	// waiterBytes is about the memory of a waiting goroutine, which is counted in addition to Work.Bytes.
	waiterBytes = 8 << 10
	// guaranteedBytes may wait in a queue even if other queues have used up the Memory.
	guaranteedBytes = 256 << 10

	memoryFull = "the calls that wait for a slot have used up their share of the memory limit"
)

// Memory bounds the bytes that wait in the queues of one node.
type Memory interface {
	// Reserve counts bytes if they fit, and reports whether it did.
	Reserve(bytes int) bool
	// Add counts bytes even if they do not fit. Negative ones are given back.
	Add(bytes int)
}

// backlog holds the waiters of one Work.Sender that count towards the Memory, in the order of their arrival.
//
// Invariant: a backlog in Queue.backlogs is not empty, and bytes is the sum over its waiters.
type backlog struct {
	waiters list.List
	bytes   int
}

func (w *Waiter) bytes() int { return w.work.Bytes + waiterBytes }

// chargeLocked counts the memory of a new waiter, or returns a *Rejection.
func (q *Queue) chargeLocked(w *Waiter) error {
	switch {
	case q.memory == nil:
		return nil
	case q.bytes+w.bytes() <= guaranteedBytes:
		q.memory.Add(w.bytes())
	case q.memory.Reserve(w.bytes()):
	case q.evictForLocked(w):
		q.memory.Add(w.bytes())
	default:
		return q.rejectionLocked(memoryFull)
	}
	own := q.backlogs[w.work.Sender]
	if own == nil {
		own = new(backlog)
		q.backlogs[w.work.Sender] = own
	}
	w.charge = own.waiters.PushBack(w)
	own.bytes += w.bytes()
	q.bytes += w.bytes()
	return nil
}

// refundLocked gives back the memory of w, if it was counted.
func (q *Queue) refundLocked(w *Waiter) {
	if w.charge == nil {
		return
	}
	own := q.backlogs[w.work.Sender]
	if own.waiters.Remove(w.charge); own.waiters.Len() == 0 {
		delete(q.backlogs, w.work.Sender)
	}
	own.bytes -= w.bytes()
	q.bytes -= w.bytes()
	q.memory.Add(-w.bytes())
}

// evictForLocked makes room for w by rejecting the newest waiters of the largest backlog, so that one sender's burst does not
// fail the others (buffer stealing; McKenney, 1990). It returns false if that would only make the backlog of w the larger one.
// It never rejects a waiter of a higher priority than w.
func (q *Queue) evictForLocked(w *Waiter) bool {
	wanted := w.bytes()
	if own := q.backlogs[w.work.Sender]; own != nil {
		wanted += own.bytes
	}
	largest := new(backlog)
	for _, b := range q.backlogs {
		if b.bytes > largest.bytes {
			largest = b
		}
	}
	if largest.bytes-w.bytes() < wanted {
		return false
	}
	var evicted []*Waiter
	for e, freed := largest.waiters.Back(), 0; freed < w.bytes(); e = e.Prev() {
		if e == nil {
			return false
		}
		if other := e.Value.(*Waiter); !other.work.Lane.precedes(w.work.Lane) {
			evicted = append(evicted, other)
			freed += other.bytes()
		}
	}
	for _, other := range evicted {
		q.removeLocked(other, q.rejectionLocked(memoryFull))
	}
	return true
}
