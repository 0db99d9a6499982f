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
	// defaultTimeout stands in for the deadline of a call that has none.
	defaultTimeout = 24 * time.Hour
)

// backlog queues calls and estimates their work, so that an overloaded entity serves only calls
// that can still meet their deadlines. Only entities with queued or recently shed calls have one,
// so other calls do not pay for timing.
//
// Invariant: the waiting counts of methods add up to the length of the queue.
type backlog struct {
	// queue is in the order of arrival.
	queue   []*waiter
	methods []*methodCost
	// running is the method of the call that holds the turn. It is nil if that call is not timed.
	running *methodCost
	// started is when that call got the turn.
	started time.Time
	// shedAt is when a call was last shed, or has timed out in the queue.
	shedAt time.Time
}

// methodCost tracks how long one method's calls take on one entity.
type methodCost struct {
	name string
	// waiting counts the method's calls in the queue.
	waiting int

	// These summarize the durations of the calls that were timed.
	samples int
	sum     time.Duration
	longest time.Duration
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
		// This keeps the mean. The extra sample, of length 0, is the one that mean excludes.
		m.sum = m.mean() * decayedSamples
		m.longest = 0
		m.samples = decayedSamples + 1
	}
	m.samples++
	m.sum += took
	m.longest = max(m.longest, took)
}

// startTiming notes that a call of a method has got the turn.
func (b *backlog) startTiming(method *methodCost, now time.Time) {
	b.running = method
	b.started = now
}

// stopTiming records the duration of the call that has given up the turn, if it was timed.
func (b *backlog) stopTiming(now time.Time) {
	if b.running != nil {
		b.running.observe(now.Sub(b.started))
		b.running = nil
	}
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

// shouldShedFirst reports whether to reject the oldest queued call. That is the case if it cannot complete in time,
// or if it has used half of its slack and the mailbox holds more work than its calls have time for. Serving such calls
// would keep the queue so long that every reply arrives just too late. A burst that fits within its deadlines is not
// affected.
func (b *backlog) shouldShedFirst(now time.Time) bool {
	first := b.queue[0]
	timeLeft := first.deadline.Sub(now)
	cost := first.cost.mean()
	if timeLeft <= cost {
		return true
	}

	waited := now.Sub(first.queued)
	slackLeft := timeLeft - cost
	if waited <= slackLeft {
		return false
	}

	last := b.queue[len(b.queue)-1]
	meanTimeLeft := timeLeft/2 + last.deadline.Sub(now)/2
	return b.work() > meanTimeLeft
}

// Deadline returns the deadline of ctx, or a distant time if it has none.
func Deadline(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(defaultTimeout)
}

// find returns the index that t has in the queue, or would have.
func (b *backlog) find(t *Ticket) (i int, queued bool) {
	return slices.BinarySearchFunc(b.queue, t.arrival, func(w *waiter, arrival uint64) int {
		return cmp.Compare(w.ticket.arrival, arrival)
	})
}

// remove takes a waiter out of the queue, and wakes it with err.
func (b *backlog) remove(i int, err error) {
	w := b.queue[i]

	// i is usually 0, so it is cheaper to move the waiters before it than those after it.
	copy(b.queue[1:], b.queue[:i])
	b.queue[0] = nil
	b.queue = b.queue[1:]
	w.cost.waiting--
	w.err = err
	close(w.ready)
}
