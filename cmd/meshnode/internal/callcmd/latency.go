package callcmd

import (
	"math"
	"math/bits"
	"time"
)

// latencyPrecision is the log2 of the number of buckets per power of two. A reported latency is
// therefore at most 1/128 too high.
const latencyPrecision = 7

// histogram is a fixed-size latency histogram. The zero value is ready to use.
type histogram struct {
	counts [64 << latencyPrecision]uint32
	total  int
	max    time.Duration // exact
}

// add records d with microsecond resolution.
func (l *histogram) add(d time.Duration) {
	l.counts[latencyBucket(uint64(max(d.Microseconds(), 0)))]++
	l.total++
	l.max = max(l.max, d)
}

// quantile returns an upper bound for the q-quantile, with q in [0, 1]. It is 0 for an empty
// histogram.
func (l *histogram) quantile(q float64) time.Duration {
	rank := max(int(math.Ceil(q*float64(l.total))), 1)
	seen := 0
	for i, n := range l.counts {
		if seen += int(n); n > 0 && seen >= rank {
			return min(time.Duration(latencyCeiling(i))*time.Microsecond, l.max)
		}
	}
	return l.max
}

// latencyBucket returns the bucket index for n microseconds: the position of n's highest set bit,
// followed by the next latencyPrecision bits.
func latencyBucket(n uint64) int {
	if n < 1<<latencyPrecision {
		return int(n)
	}
	shift := bits.Len64(n) - 1 - latencyPrecision
	return (shift+1)<<latencyPrecision | int(n>>shift)&(1<<latencyPrecision-1)
}

// latencyCeiling returns the largest number of microseconds in a bucket.
func latencyCeiling(bucket int) uint64 {
	if bucket < 1<<latencyPrecision {
		return uint64(bucket)
	}
	shift := bucket>>latencyPrecision - 1
	mantissa := uint64(1<<latencyPrecision | bucket&(1<<latencyPrecision-1))
	return (mantissa+1)<<shift - 1
}
