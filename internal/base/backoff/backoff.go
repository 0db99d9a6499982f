// Package backoff computes the delays between retries. It is pure, unlike the usual libraries, because the callers wait in
// their own ways, and simulations and state machines must repeat.
package backoff

import "time"

// Delay returns first, doubled once for each earlier retry, but at most limit. It never overflows.
func Delay[D ~int | ~int64](retries int, first, limit D) D {
	retries = max(retries, 0)
	if first > limit>>retries {
		return limit
	}
	return first << retries
}

// Next returns the delay that follows previous, for a caller that keeps no count. previous is 0 before the first.
func Next(previous, first, limit time.Duration) time.Duration {
	return max(Delay(1, previous, limit), min(first, limit))
}

// Jitter returns 50 to 100 % of a delay that is not negative, so that those who have failed together do not retry together.
// random comes from a seeded source or a hash.
func Jitter[D ~int64](delay D, random uint64) D {
	return delay - D(random%uint64(delay/2+1))
}

// Spread lengthens a delay that a server has asked for by up to half, and by at most 5 minutes, so that its clients do not
// all return at once.
func Spread(d time.Duration, random uint64) time.Duration {
	return d + time.Duration(random%uint64(min(max(d/2, 1), 5*time.Minute)))
}
