// Package rtt estimates the round-trip time to a peer, as TCP does (RFC 6298). It has no clock.
package rtt

import "time"

const (
	// initial is assumed until the first sample. It is QUIC's value (RFC 9002), and covers most of the Internet.
	initial = 333 * time.Millisecond
	// maxJump caps a sample, unless the estimate is already high. A longer delay is a pause of either process, which
	// would otherwise delay the detection of the next failure by as much.
	maxJump = 500 * time.Millisecond
	// maxSample bounds the timeouts that a peer can obtain by answering ever later.
	maxSample = 2 * time.Second
)

// The inverse weights of a new sample.
const (
	smoothedGain  = 8
	variationGain = 4
)

// Estimator holds a smoothed round-trip time and its mean deviation. The zero value has no sample.
//
// Invariant: smoothed and variation are between 0 and maxSample.
type Estimator struct {
	measured  bool
	smoothed  time.Duration
	variation time.Duration
}

// Add updates the estimate with one measured round trip.
func (e *Estimator) Add(sample time.Duration) {
	limit := min(max(maxJump, 2*e.smoothed), maxSample)
	sample = min(max(sample, 0), limit)
	if !e.measured {
		*e = Estimator{measured: true, smoothed: sample, variation: sample / 2}
		return
	}
	e.variation += ((e.smoothed - sample).Abs() - e.variation) / variationGain
	e.smoothed += (sample - e.smoothed) / smoothedGain
}

// Measured reports whether there was a sample.
func (e *Estimator) Measured() bool { return e.measured }

// Smoothed returns the usual round-trip time.
func (e *Estimator) Smoothed() time.Duration {
	if !e.measured {
		return initial
	}
	return e.smoothed
}

// Timeout returns how long a live peer may take for the given number of consecutive round trips. It allows for one
// more than that, because on a steady path the variation alone leaves no margin.
func (e *Estimator) Timeout(roundTrips int) time.Duration {
	return time.Duration(roundTrips+1)*e.Smoothed() + 4*e.variation
}
