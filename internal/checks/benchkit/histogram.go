package benchkit

import (
	"math"
	"math/bits"
	"time"
)

const (
	// histogramBits is the binary logarithm of the number of buckets for each power of two. With 64
	// buckets, a quantile is at most 1/64 too large.
	histogramBits = 6
	// histogramTop is the position of the highest bit with buckets of its own. Everything above 68
	// s is in the last bucket.
	histogramTop = 35
)

// Histogram counts durations in fixed memory. It is exact up to 64 ns, and has a constant relative
// error above that. The zero value is ready to use. It is not safe for concurrent use.
type Histogram struct {
	Counts [(histogramTop - histogramBits + 2) << histogramBits]uint32
	Total  uint64
}

// Add counts one duration.
func (h *Histogram) Add(d time.Duration) {
	h.Counts[min(bucketOf(uint64(max(d, 0))), len(h.Counts)-1)]++
	h.Total++
}

// Merge adds the counts of o.
func (h *Histogram) Merge(o *Histogram) {
	for i, n := range o.Counts {
		h.Counts[i] += n
	}
	h.Total += o.Total
}

// Quantile returns a duration that the fraction q of all counted durations, from 0 to 1, does not
// exceed. It returns 0 if nothing was counted.
func (h *Histogram) Quantile(q float64) time.Duration {
	if h.Total == 0 {
		return 0
	}
	rank := max(uint64(math.Ceil(q*float64(h.Total))), 1)
	var seen uint64
	for i, n := range h.Counts {
		if seen += uint64(n); seen >= rank {
			return time.Duration(ceilingOf(i))
		}
	}
	return time.Duration(ceilingOf(len(h.Counts) - 1))
}

// bucketOf returns the bucket of n. It depends on the position of the highest bit of n and on the
// bits that follow it.
func bucketOf(n uint64) int {
	if n < 1<<histogramBits {
		return int(n)
	}
	shift := bits.Len64(n) - 1 - histogramBits
	return (shift+1)<<histogramBits | int(n>>shift)&(1<<histogramBits-1)
}

// ceilingOf returns the largest number in a bucket.
func ceilingOf(bucket int) uint64 {
	if bucket < 1<<histogramBits {
		return uint64(bucket)
	}
	shift := bucket>>histogramBits - 1
	return (1<<histogramBits|uint64(bucket)&(1<<histogramBits-1)+1)<<shift - 1
}
