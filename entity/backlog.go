package entity

import (
	"context"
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

// backlog estimates the queued work in a mailbox, so that an overloaded entity serves only calls
// that can still meet their deadlines. Only entities with queued or recently shed calls have one,
// so other calls do not pay for timing. The shard's lock guards it.
//
// Invariant: the waiting counts of methods add up to the length of the mailbox.
type backlog struct {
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
	return now.Sub(first.arrived) > left-cost && b.work() > left/2+last.deadline.Sub(now)/2
}

// deadlineOf returns the deadline of ctx, or a distant time if it has none.
func deadlineOf(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(24 * time.Hour)
}
