package admission

import (
	"cmp"
	"math"
	"time"
)

const (
	// Background work starts with slotsPerSecond for each second of its timeout.
	slotsPerSecond  = 8
	maxInitialSlots = 1000
	// minBackgroundLimit lets work get past a few handlers that hang at any concurrency.
	minBackgroundLimit = 10
	// cooldownRounds pass after an increase has been undone, before the next.
	cooldownRounds = 8
	minGrowth      = 1.125
)

type throughputState uint8

const (
	initial throughputState = iota // the limit follows from the timeout; it returns here after one timeout without waiters
	settled                        // it waits for cooldown rounds
	raised                         // the next round decides whether the increase stays
)

// byThroughput raises the limit of background work for as long as that raises the throughput.
//
// Invariant: the limit falls below the initial one only when most handlers time out.
type byThroughput struct {
	declared int // the user's cap, which is also the initial limit; 0 if there is none

	state     throughputState
	slots     int
	changedAt time.Duration
	timeouts  timeouts // of the work since changedAt
	round     round    // of the work that found most slots taken
	cooldown  int      // while settled
	// While raised, these describe the time before the increase.
	before      round
	slotsBefore int
}

func (b *byThroughput) limit(now pressure) int {
	if b.state == initial || min(now.quiet, now.at-b.changedAt) >= now.timeout {
		b.state = initial
		byTimeout := int(math.Round(slotsPerSecond * now.timeout.Seconds()))
		b.slots = cmp.Or(b.declared, min(max(byTimeout, minBackgroundLimit), maxInitialSlots))
	}
	return b.slots
}

func (b *byThroughput) saturated() bool { return b.state == settled || b.slots == b.declared }

func (b *byThroughput) observe(s sample) {
	if s.began < b.changedAt {
		return
	}
	if b.timeouts.add(s); b.timeouts.areMost() {
		b.change(settled, max(b.slots/2, minBackgroundLimit), s.ended)
		return
	}
	if 4*s.concurrency < 3*b.slots || s.outcome == aborted {
		return
	}
	if b.round.add(s); b.round.samples < roundSamples(b.slots/2) {
		return
	}
	latest := b.round
	b.round = round{}
	switch {
	case b.state == raised && !latest.isFasterThan(b.before):
		b.change(settled, b.slotsBefore, s.ended)
		b.cooldown = cooldownRounds
	case b.state == settled && b.cooldown > 0:
		b.cooldown--
	default:
		b.before = latest
		b.slotsBefore = b.slots
		// Even if the latency rises as much, the work stays in time.
		growth := min(max(slowShare*float64(s.timeout)/float64(latest.latency()), minGrowth), 2)
		b.change(raised, int(growth*float64(b.slots)), s.ended)
	}
}

func (b *byThroughput) change(state throughputState, slots int, now time.Duration) {
	b.state = state
	b.slots = min(slots, cmp.Or(b.declared, unlimited))
	b.changedAt = now
	b.timeouts = 0
	b.round = round{}
	b.cooldown = 0
}

// isFasterThan reports whether the throughput has risen by more than the latency.
func (r *round) isFasterThan(earlier round) bool {
	latency := float64(r.latency()) / float64(earlier.latency())
	throughput := r.meanConcurrency() / earlier.meanConcurrency() / latency // Little's law
	return throughput > latency
}
