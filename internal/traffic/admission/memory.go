package admission

import (
	"cmp"
	"container/list"
	"slices"
	"sync"
)

const (
	// waiterBytes is about the memory of a waiting goroutine, which is counted in addition to Work.Bytes.
	waiterBytes = 8 << 10
	// guaranteedBytes may wait in a queue even if other queues have used up the Memory.
	guaranteedBytes = 256 << 10

	memoryFull = "the calls that wait for a slot have used up their share of the memory limit"
)

// Account is a share of a node's memory.
type Account interface {
	// Reserve counts bytes if they fit, and reports whether it did.
	Reserve(bytes int) bool
	// Add counts bytes even if they do not fit. Negative ones are given back.
	Add(bytes int)
}

// Memory bounds the bytes that wait in all queues of one node. When it is full, new work displaces waiters of any queue: first those
// of lower priorities, and then those of a larger backlog in its own lane, so that one sender's burst does not fail the
// others (buffer stealing; McKenney, 1990). It is safe for concurrent use.
//
// Invariant: no backlog is empty. mu is locked after a Queue.mu, and guards Queue.bytes and Waiter.charge.
type Memory struct {
	account Account

	mu       sync.Mutex
	backlogs map[backlogKey]*backlog
}

// NewMemory returns a Memory that counts its bytes in account.
func NewMemory(account Account) *Memory {
	return &Memory{account: account, backlogs: map[backlogKey]*backlog{}}
}

// backlogKey names the work of one sender in one lane of one queue.
type backlogKey struct {
	queue  *Queue
	sender uint64
	lane   Lane
}

// backlog holds the waiters with one backlogKey that count towards the Memory, in the order of their arrival.
type backlog struct {
	backlogKey
	waiters list.List
	bytes   int // the sum over waiters
}

func (w *Waiter) bytes() int { return w.work.Bytes + waiterBytes }

func (w *Waiter) backlogKey() backlogKey { return backlogKey{w.queue, w.work.Sender, w.work.Lane} }

// charge counts the memory of a new waiter, unless it does not fit. The caller must reject the displaced waiters, once it holds no lock.
// A nil Memory has no bound.
func (m *Memory) charge(w *Waiter) (displaced []*Waiter, fits bool) {
	if m == nil {
		return nil, true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if w.queue.bytes+w.bytes() <= guaranteedBytes {
		m.account.Add(w.bytes())
	} else if !m.account.Reserve(w.bytes()) {
		if displaced = m.victimsLocked(w); displaced == nil {
			return nil, false
		}
		for _, victim := range displaced {
			m.refundLocked(victim)
		}
		m.account.Add(w.bytes())
	}
	own := m.backlogs[w.backlogKey()]
	if own == nil {
		own = &backlog{backlogKey: w.backlogKey()}
		m.backlogs[w.backlogKey()] = own
	}
	w.charge = own.waiters.PushBack(w)
	own.bytes += w.bytes()
	w.queue.bytes += w.bytes()
	return displaced, true
}

// refund gives back the memory of w, if it is counted.
func (m *Memory) refund(w *Waiter) {
	if m != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.refundLocked(w)
	}
}

func (m *Memory) refundLocked(w *Waiter) {
	if w.charge == nil {
		return
	}
	own := m.backlogs[w.backlogKey()]
	own.waiters.Remove(w.charge)
	if own.waiters.Len() == 0 {
		delete(m.backlogs, w.backlogKey())
	}
	w.charge = nil
	own.bytes -= w.bytes()
	w.queue.bytes -= w.bytes()
	m.account.Add(-w.bytes())
}

// victimsLocked returns the newest waiters whose rejection makes room for w, or nil if there are not enough. It takes
// no waiter from another queue that holds at most guaranteedBytes.
func (m *Memory) victimsLocked(w *Waiter) (victims []*Waiter) {
	freed := 0
	taken := map[*Queue]int{}
	for _, b := range m.yieldingLocked(w) {
		for e := b.waiters.Back(); e != nil; e = e.Prev() {
			if b.queue != w.queue && b.queue.bytes-taken[b.queue] <= guaranteedBytes {
				break
			}
			victim := e.Value.(*Waiter)
			victims = append(victims, victim)
			taken[b.queue] += victim.bytes()
			if freed += victim.bytes(); freed >= w.bytes() {
				return victims
			}
		}
	}
	return nil
}

// yieldingLocked returns the backlogs that w may displace: the lowest priority first, and within a lane the largest. In the lane of w, a
// backlog yields only if it is larger than the backlog of w would become, by at least the size of w.
func (m *Memory) yieldingLocked(w *Waiter) (all []*backlog) {
	ownBytes := w.bytes()
	if own := m.backlogs[w.backlogKey()]; own != nil {
		ownBytes += own.bytes
	}
	for _, b := range m.backlogs {
		if w.work.Lane.rank() < b.lane.rank() || b.lane == w.work.Lane && b.bytes-w.bytes() >= ownBytes {
			all = append(all, b)
		}
	}
	slices.SortFunc(all, func(a, b *backlog) int { return cmp.Or(b.lane.rank()-a.lane.rank(), b.bytes-a.bytes) })
	return all
}

// rejectDisplaced ends the waits that a new waiter has displaced. The caller must hold no Queue.mu.
func rejectDisplaced(displaced []*Waiter) {
	for _, w := range displaced {
		w.queue.mu.Lock()
		w.queue.removeLocked(w, w.queue.rejectionLocked(memoryFull))
		w.queue.mu.Unlock()
	}
}
