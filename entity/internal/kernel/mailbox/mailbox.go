// Package mailbox lets the calls of one entity take turns, in the order of their arrival. Under
// overload it sheds the calls that cannot meet their deadlines.
package mailbox

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// Why a call does not get its turn.
var (
	ErrFull        = errors.New("the mailbox is full")
	ErrShed        = errors.New("the call would not complete before its deadline")
	ErrInterrupted = errors.New("the entity is being handed off")
)

// Mailbox is the queue of one entity. The zero value is empty. It is safe for concurrent use.
//
// Invariant: at most one ticket holds the turn, and none is queued unless one does.
type Mailbox struct {
	mu sync.Mutex
	// holder has the turn. It is nil if no ticket does.
	holder *Ticket
	// arrivals counts the calls of Enter.
	arrivals uint64
	// backlog is nil unless calls are queued, or one was shed recently.
	backlog *backlog
}

// Ticket is a call's place in the order of one Mailbox. It keeps that place from Enter to Leave, so a
// call that is rolled back runs again before those that arrived later.
type Ticket struct {
	Call   context.Context
	Method string

	// arrival is the ticket's place in the order.
	arrival uint64
	// waiter belongs to the latest time that the ticket was queued. It is nil if it never was.
	waiter *waiter
	// left means that Leave was called, so the ticket is not queued again.
	left bool
	// interrupted means that the ticket has held the turn during an Interrupt.
	interrupted bool
}

// waiter is a queued ticket.
//
// Invariant: ready is closed when it leaves the queue. It then holds the turn, unless err is set.
type waiter struct {
	ticket *Ticket
	ready  chan struct{}
	err    error
	// cost is that of the ticket's method.
	cost *methodCost
	// queued is when the waiter has entered the queue.
	queued   time.Time
	deadline time.Time
}

// Enter takes the turn, or queues t. It fails with ErrShed, or with ErrFull if limit calls are queued. Leave must
// follow.
func (m *Mailbox) Enter(t *Ticket, limit int) (queued bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.arrivals++
	t.arrival = m.arrivals

	b := m.backlog
	if m.holder == nil {
		m.holder = t
		if b != nil {
			b.startTiming(b.costOf(t.Method), time.Now())
		}
		return false, nil
	}

	if b != nil {
		if len(b.queue) >= limit {
			return false, ErrFull
		}
		if b.work() > time.Until(Deadline(t.Call)) {
			b.shedAt = time.Now()
			return false, ErrShed
		}
	}
	m.queueLocked(t)
	return true, nil
}

// Wait blocks until a queued ticket holds the turn. It fails with ErrShed, ErrInterrupted or the error
// of t.Call.
func (m *Mailbox) Wait(t *Ticket) error {
	select {
	case <-t.waiter.ready:
		if t.waiter.err == ErrInterrupted || t.Call.Err() == nil {
			return t.waiter.err
		}
	case <-t.Call.Done():
	}
	if m.Interrupted(t) {
		return ErrInterrupted
	}
	return t.Call.Err()
}

// Release passes the turn on if t holds it. t keeps its place, for Requeue.
func (m *Mailbox) Release(t *Ticket) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.holder == t {
		m.passLocked()
	}
}

// Requeue queues tickets that have had their turn again, unless they have left. One that holds the
// turn gives it up.
func (m *Mailbox) Requeue(tickets ...*Ticket) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range tickets {
		if !t.left {
			m.queueLocked(t)
		}
	}
	if m.holder == nil || slices.Contains(tickets, m.holder) {
		m.passLocked()
	}
}

// Leave gives up the turn or the place in the queue for good.
func (m *Mailbox) Leave(t *Ticket) {
	m.mu.Lock()
	defer m.mu.Unlock()
	t.left = true
	if m.holder == t {
		m.passLocked()
		return
	}

	b := m.backlog
	if b == nil {
		return
	}
	i, queued := b.find(t)
	if !queued {
		return
	}
	b.remove(i, context.Canceled)

	// A call that times out in the queue is a sign of overload, like one that is shed.
	now := time.Now()
	if !now.Before(t.waiter.deadline) {
		b.shedAt = now
	}
}

// Interrupt fails the queued calls with ErrInterrupted. It marks the ticket that holds the turn, if any, and
// returns it.
func (m *Mailbox) Interrupt() *Ticket {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.backlog != nil && len(m.backlog.queue) > 0 {
		m.backlog.remove(0, ErrInterrupted)
	}
	if m.holder != nil {
		m.holder.interrupted = true
	}
	return m.holder
}

// Interrupted reports whether Interrupt has marked t.
func (m *Mailbox) Interrupted(t *Ticket) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return t.interrupted
}

// Ahead returns the number of queued tickets that arrived before t.
func (m *Mailbox) Ahead(t *Ticket) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.backlog == nil {
		return 0
	}
	i, _ := m.backlog.find(t)
	return i
}

// Waiting returns the number of queued calls.
func (m *Mailbox) Waiting() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.backlog == nil {
		return 0
	}
	return len(m.backlog.queue)
}

// queueLocked inserts t into the queue at the place of its arrival.
func (m *Mailbox) queueLocked(t *Ticket) {
	if m.backlog == nil {
		m.backlog = new(backlog)
	}
	b := m.backlog
	t.waiter = &waiter{
		ticket:   t,
		ready:    make(chan struct{}),
		cost:     b.costOf(t.Method),
		queued:   time.Now(),
		deadline: Deadline(t.Call),
	}
	t.waiter.cost.waiting++
	i, _ := b.find(t)
	b.queue = slices.Insert(b.queue, i, t.waiter)
}

// passLocked gives the turn to the first queued call that is not shed.
func (m *Mailbox) passLocked() {
	b := m.backlog
	m.holder = nil
	if b == nil {
		return
	}

	now := time.Now()
	b.stopTiming(now)
	for len(b.queue) > 0 {
		first := b.queue[0]
		if !b.shouldShedFirst(now) {
			m.holder = first.ticket
			b.startTiming(first.cost, now)
			b.remove(0, nil)
			return
		}
		b.shedAt = now
		b.remove(0, ErrShed)
	}

	if now.Sub(b.shedAt) > overloadMemory {
		m.backlog = nil
	}
}
