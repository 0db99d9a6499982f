package admission

import (
	"cmp"
	"math"
	"time"
)

const (
	minLimit = 2
	maxLimit = 1 << 16
	// Background work that can take less than quickWork gets quickLimit slots, while its latency is below quickLatency.
	quickWork    = 10 * time.Millisecond
	quickLimit   = 256
	quickLatency = 500 * time.Millisecond
	// yieldDivisor gives the share of its slots that background work keeps while calls wait.
	yieldDivisor = 4

	// A round has a sample for every second piece of concurrent work, within these bounds.
	minRoundSamples = 8
	maxRoundSamples = 32

	// targetFactor is the ratio of the target to the latency without queueing.
	targetFactor = 2.0
	// One round changes the limit by a factor between these.
	minGain = 0.5
	maxGain = 2.0
	// unsaturatedGain is the gain from which the latency shows no sign of queueing.
	unsaturatedGain = 1.4
	// confirmingRounds must be saturated before work is rejected for it. By then, raiseTarget has seen a sudden slowdown.
	confirmingRounds = 3
	// maxSpread limits how far below its mean the latency of a round's faster samples is taken to be.
	maxSpread = 3.0

	// minConcurrencyRatio is the factor by which the concurrency of two rounds must differ to tell its effect on the latency.
	minConcurrencyRatio = 3.0
	// flatElasticity is the elasticity below which the latency counts as independent of the concurrency. It is 0 for
	// handlers that sleep, and 1 for those that queue.
	flatElasticity = 0.25
	// A probe divides the limit by probeDivisor. It is worth its cost only between these latencies.
	probeDivisor    = 4
	minProbeLatency = 100 * time.Millisecond
	maxProbeLatency = time.Second
	// maxRampPause limits how long the ramp of background work waits for the next completion.
	maxRampPause = time.Second
	// minRaise is the least ratio of a raised target to the latency.
	minRaise = 1.25

	// dangerDivisor gives the part of their time that calls may spend in their handlers before they are limited.
	dangerDivisor = 8
)

// tuning holds what differs between calls and background work.
type tuning struct {
	initial int
	// Until work completes, the limit doubles every interval, up to rampLimit.
	interval  time.Duration
	rampLimit int
	// slack is the rise in latency that never counts, because it is within the noise of a machine.
	slack time.Duration
	// optimistic means that the limit ramps up, and is not cut, unless deadlines are in danger.
	optimistic bool
}

var (
	callTuning = tuning{
		initial:    32,
		interval:   10 * time.Millisecond,
		rampLimit:  maxLimit,
		slack:      50 * time.Millisecond,
		optimistic: true,
	}
	backgroundTuning = tuning{
		initial:   4,
		interval:  25 * time.Millisecond,
		rampLimit: 40,
		slack:     20 * time.Millisecond,
	}
)

// controller is the policy that finds the concurrency beyond which throughput stops growing. The package comment
// describes the algorithm.
//
// Invariant: minLimit <= slots <= maxLimit. While work waits, the target rises only if the latency does not follow
// the concurrency, or if no lower concurrency is possible.
type controller struct {
	tuning
	slots    int
	maxSlots int // the user's; 0 if there is none
	round    round
	evidence evidence

	// target is the latency that the limit aims for. It is 0 before the first round.
	target time.Duration
	// measuredAt is the concurrency of the round that has last lowered it.
	measuredAt float64
	// gain is the ratio of the target to the latency of the latest round, between minGain and maxGain.
	gain float64
	// saturatedRounds counts those with a gain below unsaturatedGain, since the latest one that nothing had to wait for.
	saturatedRounds int
	// reference is an earlier round that was saturated, like all since. It is zero if there is none.
	reference point

	// limited means that the ramp has stopped, because the latency showed queueing.
	limited bool
	// timingOut means that the latest round was mostly late.
	timingOut bool
	// healthy is the concurrency of the latest round without queueing.
	healthy float64
	// quick means that some work has taken less than quickWork, and that none since has been slow for a
	// reason of its own.
	quick bool
	// probing means that the limit is lowered to measure the target.
	probing bool
	// probed means that the latest probe has lowered the target by less than a quarter.
	probed bool
	// cpuBusy means that the latest tick has found no CPU to spare.
	cpuBusy bool
	// starvedTicks is positive if one of the latest starvationMemory ticks has.
	starvedTicks int
	cpu          cpuCap
	// rampPause is how much longer the ramp of background work waits, because work is completing.
	rampPause time.Duration
}

func newController(t tuning) *controller { return &controller{tuning: t, slots: t.initial} }

func (c *controller) limit() int { return c.cpu.apply(c.slots) }

func (c *controller) saturated(now pressure) bool {
	confirmed := c.limited && c.saturatedRounds >= confirmingRounds
	return confirmed && (c.gain < unsaturatedGain || now.rejecting)
}

func (c *controller) setCap(slots int) { c.maxSlots = slots }

// rampEnd returns the highest limit that needs no evidence from completed work.
func (c *controller) rampEnd() int { return cmp.Or(c.maxSlots, c.rampLimit) }

func (c *controller) canRamp() bool { return !c.limited && c.slots < c.rampEnd() }

func (c *controller) tickInterval() time.Duration {
	if c.canRamp() || c.rampPause > 0 || c.cpu.slots > 0 {
		return c.interval
	}
	if c.optimistic {
		return cpuInterval
	}
	return 0
}

func (c *controller) tick(spareCPU bool) {
	c.cpuBusy = !spareCPU
	if c.starvedTicks = max(c.starvedTicks-1, 0); c.cpuBusy {
		c.starvedTicks = starvationMemory
	}
	completing := c.rampPause > 0
	c.rampPause = max(c.rampPause-c.interval, 0)
	if !c.optimistic {
		c.cpu.tick(c.interval, c.limit(), completing && !spareCPU)
	}

	switch {
	case !c.canRamp(), completing: // observe has better evidence
	case spareCPU:
		c.slots = min(2*c.slots, c.rampEnd())
	default:
		c.slots++ // Something else may be using the CPU, so the limit must not get stuck.
	}
}

func (c *controller) observe(s sample, now pressure) {
	if !c.optimistic {
		c.rampPause = min(2*s.took, maxRampPause)
	}
	if c.timingOut && !s.late && s.took < s.budget/2 {
		c.resume()
	}
	s, counts := c.evidence.weigh(s, c.target)
	if !counts {
		return
	}
	c.round.add(s)
	if c.round.samples >= min(max(s.concurrency/2, minRoundSamples), maxRoundSamples) {
		c.evaluate(c.round.result(), now)
		c.round = round{}
	}
	// Growth does not wait for the end of a round, which may come only a whole latency later.
	crowdsOutCalls := c.quick && c.slots >= quickLimit/2 && s.took < quickLatency
	if c.gain >= unsaturatedGain && !crowdsOutCalls {
		gain := min(c.gain, float64(c.target)/float64(max(s.took, 1)))
		c.setSlots(max(float64(c.slots), math.Round(gain*float64(s.concurrency))))
	}
}

// resume follows the first work that finishes in time after an outage. Growing from the minimum would take many
// rounds, so it returns to a limit that has worked.
func (c *controller) resume() {
	c.timingOut = false
	c.round = round{}
	c.saturatedRounds = 0
	c.setSlots(max(float64(c.slots), float64(c.initial), 2*c.healthy))
}

func (c *controller) setSlots(slots float64) { c.slots = min(max(int(slots), c.minSlots()), maxLimit) }

func (c *controller) minSlots() int {
	if c.timingOut && !c.optimistic { // Some handlers may hang at any concurrency, and the others must get past them.
		return c.rampLimit / 4
	}
	return minLimit
}

// evaluate applies the result of a round.
func (c *controller) evaluate(p point, now pressure) {
	if c.probing && p.concurrency > 1.5*float64(c.slots) {
		return // The round is from before the probe.
	}
	c.timingOut = p.mostlyLate
	loaded := now.waiting > 0 || c.limited
	c.quick = !c.optimistic && p.latency < quickLatency && (p.fastest < quickWork || c.quick && loaded)
	before := c.target
	c.measureTarget(p, now)
	if c.probing {
		c.probing = false
		c.probed = c.target > before*3/4
	}
	if c.gain = c.gainOf(p); c.gain < unsaturatedGain && !p.mostlyLate {
		c.raiseTarget(p, now)
		c.gain = c.gainOf(p)
	}

	c.saturatedRounds++
	switch wanted := p.concurrency * c.gain; {
	case c.quick && (now.waiting > 0 || c.gain < unsaturatedGain):
		// Quick work mostly waits for the store, which all nodes share. If each node lowered its slots because of that
		// latency, the nodes with the lowest latency targets would starve.
		c.setSlots(min(max(2*p.concurrency, float64(c.slots)), quickLimit))
	case c.gain >= unsaturatedGain:
		c.healthy = p.concurrency
		c.relax(now)
	case c.optimistic && !c.limited && !p.endangersDeadlines(now):
		// The calls meet their deadlines, so they stay unlimited.
	case c.optimistic && !c.isOverloaded(now) && p.safeLatency() > c.target && !p.mostlyLate:
		c.limited = true
		safe := math.Ceil(p.concurrency * max(float64(p.safeLatency())/float64(p.latency), minGain))
		if p.latency < p.safeLatency() {
			safe = max(safe, float64(min(c.slots, c.initial))) // The round's samples may predate the rise.
		}
		c.setSlots(safe)
	case c.shouldProbe(p):
		c.limited = true
		c.probing = true
		c.setSlots(p.concurrency / probeDivisor)
	case c.gain < 1:
		c.limited = true
		c.setSlots(min(float64(c.slots), wanted)) // The round may be from before the latest cut.
	default:
		c.limited = true
		c.setSlots(math.Ceil(wanted))
	}
}

// isOverloaded tells an overload from calls that have only become slower, which are just kept within their deadlines.
// Their concurrency rises with their latency too, but then stays below that generous limit.
func (c *controller) isOverloaded(now pressure) bool {
	return now.rejecting || now.waiting > 0 && (c.limited || c.cpuBusy)
}

// shouldProbe reports whether background work should try a much lower limit for one round. It starts with a burst,
// so its target may include queueing, which would delay the calls that share its bottleneck.
func (c *controller) shouldProbe(p point) bool {
	settled := c.gain > 0.8
	return !c.optimistic && !c.probed && settled && p.latency > minProbeLatency && p.latency < maxProbeLatency
}

// measureTarget lowers the target after a fast round. One that was merely lucky must not count for ever, so a round
// without more concurrency raises the target again, unless other work may have slowed it down.
func (c *controller) measureTarget(p point, now pressure) {
	measured := c.targetFor(p.unloaded)
	if c.target == 0 { // The first round may already be queueing, so it gets no benefit of the doubt.
		measured = min(measured, c.targetFor(p.latency))
	}
	// Slow calls complete long after the fast ones that began with them, and at a concurrency that was healthy.
	isOtherWork := c.optimistic && !c.limited && p.concurrency*minConcurrencyRatio < c.healthy && !p.mostlyLate
	unloaded := p.concurrency <= 2*c.measuredAt && now.waiting == 0 && !c.limited
	switch {
	case c.target == 0 || measured < c.target || isOtherWork:
		c.target = measured
		c.measuredAt = p.concurrency
	case unloaded && !p.mostlyLate:
		c.target += (measured - c.target) / 8
	}
}

func (c *controller) targetFor(unloaded time.Duration) time.Duration {
	return scale(unloaded, targetFactor) + c.slack
}

func (c *controller) gainOf(p point) float64 {
	if p.mostlyLate {
		return minGain
	}
	// A queue delays even the fastest work. Where only some work is slow, that is more likely its nature.
	latency := float64(p.latency) / min(p.spread, maxSpread)
	return min(max(float64(c.target)/latency, minGain), maxGain)
}

// relax follows a round without queueing.
func (c *controller) relax(now pressure) {
	c.reference = point{}
	if now.waiting > 0 || now.rejecting {
		return
	}
	c.limited = false
	c.saturatedRounds = 0
	c.probed = false
	if !c.optimistic { // Like TCP after an idle period, do not trust a limit that is no longer in use.
		c.setSlots(float64(min(c.slots, max(4*now.running, c.initial))))
		c.rampPause = 0
	}
}

// mayBeNoise reports whether the latency of background work is too close to the target to justify raising that. Its
// rounds are short, so it loses little if the limit has to fall to the minimum first.
func (c *controller) mayBeNoise(p point) bool {
	return !c.optimistic && p.latency < min(8*c.target, maxProbeLatency)
}

// raiseTarget accepts the latency of a saturated round as normal, if a lower limit would not reduce it. So work that
// has become slower, or a slower mix of work, is not mistaken for overload.
func (c *controller) raiseTarget(p point, now pressure) {
	earlier := c.reference
	atMinimum := c.gain < 1 && p.concurrency <= minLimit
	change := p.concurrency / earlier.concurrency
	switch {
	case atMinimum:
	case c.optimistic && c.starvedTicks > 0 && now.waiting > 0:
		return // Handlers that share the processors all end at about the same time, which only looks flat.
	case p.flat:
	case earlier.concurrency == 0:
		c.reference = p
		return
	case change < minConcurrencyRatio && change > 1/minConcurrencyRatio:
		return
	case change < 1 && now.waiting == 0, c.mayBeNoise(p), p.elasticitySince(earlier) >= flatElasticity:
		c.reference = p
		return
	}

	// Other nodes may be loading the same bottleneck, so that this evidence is false. The bounds keep such errors
	// from adding up until the target exceeds the deadline.
	raised := min(c.targetFor(p.latency), p.budget/4)
	if atMinimum || p.latency < p.budget/2 {
		raised = max(raised, scale(p.latency, minRaise))
	}
	c.target = max(c.target, raised)
	c.reference = p
	c.setSlots(max(float64(c.slots), float64(now.running), earlier.concurrency, p.concurrency))
}
