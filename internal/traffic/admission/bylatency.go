package admission

import (
	"math"
	"time"
)

const (
	minAutoLimit     = 4
	initialAutoLimit = 32
	// The target is targetFactor times the baseline, and at least the timeout divided by targetDivisor.
	targetFactor  = 2
	targetDivisor = 8
	// A round has a sample for every second slot, within these bounds.
	minRoundSamples = 8
	maxRoundSamples = 64
)

// byLatency keeps the latency near a target. After each round, the limit becomes the round's concurrency times
// target/latency. While the latency stays flat, the limit doubles. Once the throughput has peaked, the latency follows the
// concurrency, and the limit settles. Nodes that share a dependency see the same latency, and so settle together. This is
// the window of FAST TCP (Wei, Jin, Low and Hegde, 2006), without its additive term.
//
// A handler that has waited for its slot can time out soon after its start. Such a short sample must not pass for a low
// latency. Otherwise the limit grows, and the queue rejects nothing, so that ever more handlers time out.
//
// Invariant: the baseline rises only in a round that was too light to queue.
type byLatency struct {
	slots    int
	round    round
	baseline time.Duration // the latency without queueing; 0 before the first round
	target   time.Duration // of the latest round
	recent   timeouts
	gain     float64 // target/latency in the latest round, from 0.5 to 2
}

func newByLatency() *byLatency { return &byLatency{slots: initialAutoLimit, gain: 2} }

func (b *byLatency) limit(pressure) int { return b.slots }

func (b *byLatency) saturated() bool { return b.gain < math.Sqrt2 || b.recent.any() }

func roundSamples(slots int) int { return min(max(slots/2, minRoundSamples), maxRoundSamples) }

func (b *byLatency) observe(s sample) {
	b.recent.add(s)
	if s.outcome == aborted {
		s.took = max(s.took, b.target)
	}
	if b.round.add(s); b.round.samples < roundSamples(b.slots) {
		return
	}
	latency := b.round.latency()
	concurrency := b.round.meanConcurrency()
	b.round = round{}
	switch {
	case b.baseline == 0 || concurrency <= minAutoLimit:
		b.baseline = latency
	case latency < b.baseline: // One lucky round must not count in full.
		b.baseline -= (b.baseline - latency) / 4
	}
	b.target = min(max(targetFactor*b.baseline, s.timeout/targetDivisor), (b.baseline+s.timeout)/2)
	b.gain = min(max(float64(b.target)/float64(latency), 0.5), 2)
	if wanted := int(math.Ceil(b.gain * concurrency)); b.gain >= 1 {
		b.slots = max(b.slots, wanted)
	} else {
		b.slots = max(min(b.slots, wanted), minAutoLimit)
	}
}
