package admission

import (
	"math"
	"time"
)

// Tuning constants, chosen with the simulation in sim_test.go.
const (
	minWindowCalls = 16         // calls that complete a window, validate a probe or lower a baseline
	minClassCalls  = 4          // calls needed to trust the mean latency of a class
	probeCalls     = 32         // calls that complete a probe
	noiseMargin    = octave / 2 // a mean further than this below the baseline is not noise
	lightDivisor   = 4          // a window is light if it used at most 1/lightDivisor of the limit; also a probe's limit
	tolerance      = 2.0        // acceptable ratio of latency to baseline
	smoothing      = 0.5        // how far the limit moves toward its target in one window
	learningRate   = 0.3        // how far a baseline moves toward the measured latency in one window
	lateShare      = 0.1        // share of late calls above which the limit is too high, whatever the latency
	lateCut        = 0.9        // factor applied to the limit when lateShare is exceeded

	window        = 20 * time.Millisecond // minimum time between changes of the limit
	probeInterval = 10 * time.Second      // how often a saturated limiter measures the baseline latency
	maxWindowAge  = time.Second           // age at which a sparse window is evaluated; also the gap between untrusted probes
	holdOff       = time.Second           // how long the limit does not grow after late calls
	minRetry      = 5 * time.Millisecond
	maxRetry      = time.Second
	minProbe      = 100 * time.Millisecond // minProbe and maxProbe clamp the probe timeout
	maxProbe      = 2 * time.Second
	probeSpacing  = 40 // minimum time between probes, in probe timeouts
)

type stage uint8

const (
	steady    stage = iota
	draining        // a probe waits for in-flight calls to fall to its limit
	measuring       // a probe measures the calls admitted since draining finished
)

// control is the state of the algorithm that adapts the limit. The limiter's mu guards all fields.
//
// Invariant: cfg.Min <= limit <= cfg.Max. Only a lightly loaded window or a probe can raise the
// baseline latency of a class.
type control struct {
	cfg     Config
	classes []*Class
	limit   float64

	begun     time.Duration // start of the window
	holdUntil time.Duration // no growth before this time
	typical   time.Duration // geometric mean latency in the last window

	stage        stage
	trusted      bool          // baselines come from light windows or probes
	probed       time.Duration // when the last probe began
	probeTimeout time.Duration // of the current probe
	probes       int
}

// advanceLocked advances the probe or evaluates the sampling window, depending on the stage.
func (l *Limiter) advanceLocked(now time.Duration) {
	switch l.stage {
	case draining:
		if l.inflight.Load() <= int64(l.probeBoundLocked()) {
			l.stage = measuring
			l.restartLocked(now)
		} else if now-l.probed > l.probeTimeout {
			l.endProbeLocked(now)
		}
	case measuring:
		expired := now-l.probed > l.probeTimeout
		if n := l.countLocked(); n >= probeCalls || expired {
			l.updateBaselinesLocked(n >= minWindowCalls)
			l.endProbeLocked(now)
		}
	case steady:
		if n := l.countLocked(); n >= minWindowCalls || n > 0 && now-l.begun >= maxWindowAge {
			l.windowLocked(now, n)
		} else {
			l.due.Store(int64(now + window/4))
		}
	}
}

// windowLocked evaluates a window of n calls. It adjusts the limit only if at least half of it was
// in use, and begins a probe if calls were rejected and one is due.
func (l *Limiter) windowLocked(now time.Duration, n int) {
	peak := float64(l.peak.Swap(l.inflight.Load()))
	late := float64(l.late.Swap(0)) / float64(n)
	sheds := l.sheds.Swap(0)
	light := peak*lightDivisor <= l.limit
	ratio, typical := l.collectLocked(light)
	l.typical = typical
	l.retry.Store(int64(min(max(typical+typical*time.Duration(sheds)/time.Duration(n), minRetry), maxRetry)))

	before := l.limit
	if peak*2 >= l.limit {
		weight := smoothing * min(1, float64(n)/(2*minWindowCalls))
		target := l.limit*min(1, max(0.5, tolerance/ratio)) + math.Sqrt(l.limit)
		if late > lateShare {
			target = l.limit * lateCut
			weight = 1
			l.holdUntil = now + holdOff
		}
		if target < l.limit || now >= l.holdUntil {
			l.limit += weight * (target - l.limit)
		}
		l.limit = min(max(l.limit, float64(l.cfg.Min)), float64(l.cfg.Max))
	}
	l.setBoundsLocked(l.limit)
	l.begun = now
	l.due.Store(int64(now + window))
	if l.limit < before*0.98 {
		l.restartLocked(now) // earlier calls waited in a longer queue
		l.due.Store(int64(now + window))
	}
	if sheds > 0 && l.probeDueLocked(now) {
		l.beginProbeLocked(now)
	}
}

// collectLocked resets the window and updates the baselines. ratio is the window's latency relative
// to the baseline, and typical is the latency itself. Both are geometric means. Each class is
// compared with its own baseline, so a change in the mix of calls has no effect.
func (l *Limiter) collectLocked(light bool) (ratio float64, typical time.Duration) {
	var excess, sum, known, all float64
	for _, c := range l.classes {
		n, mean := unpackSamples(c.samples.Swap(0))
		if n == 0 {
			continue
		}
		sum, all = sum+mean*n, all+n
		switch {
		case !c.known && n >= minClassCalls:
			c.baseline = mean
			c.known = true
			l.trusted = l.trusted && light
		case c.known:
			excess += (mean - c.baseline) * n
			known += n
			if n >= minClassCalls && light || n >= minWindowCalls && mean < c.baseline-noiseMargin {
				c.baseline += learningRate * (mean - c.baseline)
			}
		}
	}
	l.trusted = l.trusted || light
	if all > 0 {
		typical = timeOf(sum / all)
	}
	if known == 0 {
		return 1, typical
	}
	return math.Exp2(excess / known / octave), typical
}

func (l *Limiter) countLocked() int {
	var sum uint64
	for _, c := range l.classes {
		sum += c.samples.Load() >> countShift
	}
	return int(sum)
}

// restartLocked begins a window that counts only calls admitted from now on.
func (l *Limiter) restartLocked(now time.Duration) {
	l.sampleFrom.Store(int64(now))
	for _, c := range l.classes {
		c.samples.Store(0)
	}
	l.late.Store(0)
	l.peak.Store(l.inflight.Load())
	l.begun = now
	l.due.Store(0)
}

// unpackSamples returns the call count and the mean logTime packed in Class.samples.
func unpackSamples(samples uint64) (n, mean float64) {
	n = float64(samples >> countShift)
	return n, float64(samples&(1<<countShift-1)) / max(n, 1)
}

// setBoundsLocked reserves a fifth of the limit for critical calls, and another fifth for critical
// and default calls. For a small limit each part is a third, up to three calls, because two
// critical calls often arrive together. Every priority may run at least one call.
func (l *Limiter) setBoundsLocked(limit float64) {
	n := int64(limit)
	part := max(n/5, min(3, n/3), 1)
	l.bounds[Critical].Store(n)
	l.bounds[Default].Store(max(n-part, 1))
	l.bounds[Sheddable].Store(max(n-2*part, 1))
}

// A saturated service never shows its latency without load, and a limiter that mistakes queueing
// delay for the baseline lets the queue grow. So a limiter that rejects calls periodically probes:
// it admits only a few calls for some tens of milliseconds. Other limiters do not probe.

// probeDueLocked reports whether it is time for a probe. If the baselines were never measured
// without load, the next probe comes sooner.
func (l *Limiter) probeDueLocked(now time.Duration) bool {
	rest := max(probeInterval, probeSpacing*l.probeTimeoutLocked())
	if !l.trusted {
		rest = min(rest, maxWindowAge)
	}
	return l.probes == 0 && !l.trusted || now-l.probed >= rest
}

func (l *Limiter) probeTimeoutLocked() time.Duration {
	return min(max(4*l.typical, minProbe), maxProbe)
}

func (l *Limiter) probeBoundLocked() int { return max(int(l.limit)/lightDivisor, 1) }

// beginProbeLocked restricts all but critical calls to a part of the limit.
func (l *Limiter) beginProbeLocked(now time.Duration) {
	l.probeTimeout = l.probeTimeoutLocked()
	l.stage = draining
	l.probed = now
	l.probes++
	bound := int64(l.probeBoundLocked())
	l.bounds[Default].Store(bound)
	l.bounds[Sheddable].Store(bound)
	l.due.Store(0)
}

// updateBaselinesLocked applies the probe's measurements. If a baseline drops a lot, it included
// queueing delay. The new one may too, so the next probe follows soon. complete says whether the
// probe saw enough calls.
func (l *Limiter) updateBaselinesLocked(complete bool) {
	dropped := false
	for _, c := range l.classes {
		n, mean := unpackSamples(c.samples.Swap(0))
		if n < minClassCalls {
			continue
		}
		below := c.known && mean < c.baseline-noiseMargin
		dropped = dropped || below
		if !c.known || below {
			c.baseline = mean
			c.known = true
		} else {
			c.baseline += learningRate * (mean - c.baseline)
		}
	}
	l.trusted = complete && !dropped
}

// endProbeLocked lifts the probe's bound on non-critical calls and begins a new window.
func (l *Limiter) endProbeLocked(now time.Duration) {
	l.stage = steady
	l.setBoundsLocked(l.limit)
	l.restartLocked(now)
	l.sheds.Store(0)
	l.due.Store(int64(now + window))
}
