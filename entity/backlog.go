package entity

import (
	"context"
	"time"
)

const (
	// At maxSamples turns of a method, their history is reweighted to count as decayedSamples.
	decayedSamples = 16
	maxSamples     = 64
	// overloadMemory is how long an entity keeps its estimates after it has shed a call, even if
	// its mailbox empties meanwhile.
	overloadMemory = 10 * time.Second
)

// backlog estimates the work in a mailbox, so that an overloaded entity spends its time on calls
// that can still meet their deadlines. Only an entity with waiting or recently shed calls has one;
// other calls do not read the clock for it. The part's lock guards it.
//
// Invariant: the waiting counts of methods add up to the calls in the mailbox.
type backlog struct {
	methods []*methodCost
	running *methodCost // of the current turn; nil: the turn is not timed
	started time.Time   // of the current turn
	shedAt  time.Time   // when a call was last shed or timed out
}

// methodCost is the duration of one method's turns at one entity.
type methodCost struct {
	name         string
	waiting      int
	samples      int
	sum, longest time.Duration
}

// mean ignores the longest turn, so that a single stall sheds nothing. It is 0 until two turns have
// been timed.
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

// work returns how long the calls in the mailbox will take.
func (b *backlog) work() (total time.Duration) {
	for _, m := range b.methods {
		total += m.mean() * time.Duration(m.waiting)
	}
	return total
}

// sheds reports whether to refuse the first call of a mailbox, although its turn has come. That is
// so if it cannot complete in time, or if it has used half of its slack and the mailbox holds more
// work than its calls have time for. Serving such calls would keep the queue so long that every
// reply arrives just too late. A burst that fits into its deadlines is not affected.
func (b *backlog) sheds(first, last *waiting, now time.Time) bool {
	cost, left := first.cost.mean(), first.deadline.Sub(now)
	if left <= cost {
		return true
	}
	return now.Sub(first.arrived) > left-cost && b.work() > left/2+last.deadline.Sub(now)/2
}

// deadlineOf returns the deadline of a call. A call without one gets a distant one.
func deadlineOf(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(24 * time.Hour)
}
