package admission

import "time"

// A saturated service never shows its latency without load, and a limiter that mistakes queueing
// delay for the baseline lets the queue grow. So a limiter that rejects calls periodically probes:
// it admits only a few calls for some tens of milliseconds. Other limiters do not probe.

// probeDueLocked reports whether it is time for a probe. If the baselines were never measured
// without load, the next probe comes sooner.
func (l *Limiter) probeDueLocked(now time.Duration) bool {
	rest := max(l.cfg.Probe, probeSpacing*l.probeTimeoutLocked())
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
	l.stage, l.probed, l.probeTimeout = draining, now, l.probeTimeoutLocked()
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
			c.baseline, c.known = mean, true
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
	l.due.Store(int64(now + l.cfg.Window))
}
