package mailbox

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	// After maxSamples calls of a method, its history is reweighted to count as decayedSamples.
	decayedSamples = 16
	maxSamples     = 64
	// overloadMemory is how long an entity keeps its estimates after it has shed a call, even if
	// its mailbox empties meanwhile.
	overloadMemory = 10 * time.Second
)

// backlog queues calls and estimates their work, so that an overloaded entity serves only calls
// that can still meet their deadlines. Only entities with queued or recently shed calls have one,
// so other calls do not pay for timing.
//
// Invariant: the waiting counts of methods add up to the length of the queue.
type backlog struct {
	queue   []*waiter // in the order of arrival
	methods []*methodCost
	running *methodCost // method of the running call; nil if that is not timed
	started time.Time   // start of the running call
	shedAt  time.Time   // when a call was last shed or timed out
}

// methodCost tracks how long one method's calls take on one entity.
type methodCost struct {
	name         string
	waiting      int
	samples      int
	sum, longest time.Duration
}

// mean excludes the longest sample, so that a single stall causes no shedding. It is 0 until there
// are two samples.
func (m *methodCost) mean() time.Duration {
	if m.samples < 2 {
		return 0
	}
	return (m.sum - m.longest) / time.Duration(m.samples-1)
}

func (m *methodCost) observe(took time.Duration) {
	if m.samples == maxSamples {
		m.sum, m.longest, m.samples = m.mean()*decayedSamples, 0, decayedSamples+1
	}
	m.samples, m.sum, m.longest = m.samples+1, m.sum+took, max(m.longest, took)
}

func (b *backlog) costOf(method string) *methodCost {
	for _, m := range b.methods {
		if m.name == method {
			return m
		}
	}
	m := &methodCost{name: method}
	b.methods = append(b.methods, m)
	return m
}

// work returns the estimated time to run all calls in the mailbox.
func (b *backlog) work() (total time.Duration) {
	for _, m := range b.methods {
		total += m.mean() * time.Duration(m.waiting)
	}
	return total
}

// shouldShed reports whether to reject first, the oldest call of a mailbox whose newest is last.
// That is the case if it cannot complete in time, or if it has used half of its slack and the
// mailbox holds more work than its calls have time for. Serving such calls would keep the queue so
// long that every reply arrives just too late. A burst that fits within its deadlines is not
// affected.
func (b *backlog) shouldShed(first, last *waiter, now time.Time) bool {
	cost, left := first.cost.mean(), first.deadline.Sub(now)
	if left <= cost {
		return true
	}
	return now.Sub(first.queued) > left-cost && b.work() > left/2+last.deadline.Sub(now)/2
}

// Deadline returns the deadline of ctx, or a distant time if it has none.
func Deadline(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(24 * time.Hour)
}

// find returns the index that t has in the queue, or would have.
func (b *backlog) find(t *Ticket) (i int, queued bool) {
	return slices.BinarySearchFunc(b.queue, t.arrival, func(w *waiter, arrival uint64) int { return cmp.Compare(w.ticket.arrival, arrival) })
}

// remove takes a waiter out of the queue, and wakes it with err.
func (b *backlog) remove(i int, err error) {
	w := b.queue[i]
	copy(b.queue[1:], b.queue[:i]) // i is usually 0
	b.queue[0], b.queue = nil, b.queue[1:]
	w.cost.waiting--
	w.err = err
	close(w.ready)
}
