package monitor

import (
	"slices"
	"time"
)

// tolerance is the difference up to which two wall clocks agree.
const tolerance = time.Second

// readings are wall clocks that were read at the same moment, each as its difference to store time.
type readings []time.Duration

// bounds returns the latest time that a majority of the expected clocks has reached, and the earliest that
// a majority has not passed. No minority can move either beyond the other clocks. ok is false if there
// are too few readings.
func (r readings) bounds(expected int) (low, high time.Duration, ok bool) {
	majority := max(expected, len(r))/2 + 1
	if len(r) < majority {
		return 0, 0, false
	}
	sorted := slices.Sorted(slices.Values(r))
	return sorted[len(r)-majority], sorted[majority-1], true
}

// follow returns the offset that replaces current, which is current unless a majority says that it is
// wrong in the same direction.
func (r readings) follow(current time.Duration, expected int) time.Duration {
	low, high, ok := r.bounds(expected)
	switch {
	case ok && current < low-tolerance:
		return low.Truncate(time.Microsecond)
	case ok && current > high+tolerance:
		return high.Truncate(time.Microsecond)
	}
	return current
}

// downtime returns how long store time has stood still, given the offset from before. server holds the
// reading of the database server, if there is one. ok is false if the clocks do not tell yet. After the
// timeout it decides in any case, and rather too low, because that only makes timers late.
func (r readings) downtime(offset time.Duration, expected int, server readings, timedOut bool) (d time.Duration, ok bool) {
	low, high, hasMajority := r.bounds(expected)
	if !timedOut && (!hasMajority || high-low > tolerance) {
		return 0, false
	}
	if hasMajority && len(r) > 1 {
		return max(low-offset, 0), true
	}
	if all := slices.Concat(r, server); hasMajority || len(all) > 1 { // the earliest of the few clocks
		return max(slices.Min(all)-offset, 0), true
	}
	return 0, true // one clock of several may be wrong
}
