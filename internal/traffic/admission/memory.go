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

// backlogKey names the work of one sender in one lane.
type backlogKey struct {
	sender uint64
	lane   Lane
}

// backlog holds the waiters with one backlogKey that count towards the Memory, in the order of their arrival.
//
// Invariant: a backlog in Queue.backlogs is not empty, and bytes is the sum over its waiters.
type backlog struct {
	waiters list.List
	bytes   int
}

func (w *Waiter) bytes() int { return w.work.Bytes + waiterBytes }

func (w *Waiter) backlogKey() backlogKey { return backlogKey{w.work.Sender, w.work.Lane} }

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
	own := q.backlogs[w.backlogKey()]
	if own == nil {
		own = new(backlog)
		q.backlogs[w.backlogKey()] = own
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
	own := q.backlogs[w.backlogKey()]
	if own.waiters.Remove(w.charge); own.waiters.Len() == 0 {
		delete(q.backlogs, w.backlogKey())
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
	if own := q.backlogs[w.backlogKey()]; own != nil {
		wanted += own.bytes
	}
	largest := new(backlog)
	for key, b := range q.backlogs {
		if b.bytes > largest.bytes && !key.lane.precedes(w.work.Lane) {
			largest = b
		}
	}
	if largest.bytes-w.bytes() < wanted {
		return false
	}
	for rest := largest.bytes - w.bytes(); largest.bytes > rest; {
		q.removeLocked(largest.waiters.Back().Value.(*Waiter), q.rejectionLocked(memoryFull))
	}
	return true
}
