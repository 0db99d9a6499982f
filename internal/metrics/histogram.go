package metrics

import (
	"math"
	"sync/atomic"
	"time"
)

// Counter is a number that only grows. The zero value is ready to use.
type Counter = atomic.Uint64

// The buckets are those of a native histogram of Prometheus, so that it gets them as they are.
const (
	// perOctave is the number of buckets between one power of two and the next. With four, a
	// quantile is off by at most a fifth.
	perOctave    = 4
	nativeSchema = 2 // log2 of perOctave
	// firstOctave is the power of two of the seconds at which the first bucket ends, about 1 µs.
	firstOctave = -20
	// octaves is the number of powers of two that the other buckets cover. The last one begins at
	// about 215 s.
	octaves = 28
	// Buckets is the number of buckets of a histogram. The first one counts all durations up to its
	// end, and the last one all that are longer than the others cover.
	Buckets = 1 + octaves*perOctave
)

// The fractions of 2^(1/4), 2^(2/4) and 2^(3/4), as a float64 has them.
const (
	fractionBits = 52
	quarter1     = 0x306fe0a31b715
	quarter2     = 0x6a09e667f3bcd
	quarter3     = 0xae89f995ad3ad
)

// Histogram counts durations in buckets, four for each power of two. The zero value is ready to
// use.
type Histogram struct {
	buckets  [Buckets]atomic.Uint64
	sum      atomic.Int64             // nanoseconds
	examples atomic.Pointer[examples] // nil until there is one
}

// examples has the latest example of each power of two.
type examples [1 + octaves]atomic.Pointer[example]

// example is a duration whose trace can be looked at.
type example struct {
	took  time.Duration
	trace string
	at    time.Time
}

// Observe adds one duration. A negative one counts as 0.
func (h *Histogram) Observe(d time.Duration) {
	h.buckets[bucketOf(d)].Add(1)
	h.sum.Add(int64(max(d, 0)))
}

// Example notes the trace of a duration that was observed. Prometheus calls that an exemplar.
func (h *Histogram) Example(d time.Duration, trace string, at time.Time) {
	if h.examples.Load() == nil {
		h.examples.CompareAndSwap(nil, new(examples))
	}
	h.examples.Load()[(bucketOf(d)+perOctave-1)/perOctave].Store(&example{d, trace, at})
}

// bucketOf returns the bucket of a duration. It reads the logarithm from the bits of a float64.
func bucketOf(d time.Duration) int {
	// The float just below, because a bucket includes its upper bound.
	seconds := math.Float64bits(float64(max(d, 1))*1e-9) - 1
	octave := int(seconds>>fractionBits) - 1023 - firstOctave
	fraction := seconds & (1<<fractionBits - 1)
	// Each difference is negative, and so has its first bit set, from that quarter on.
	quarter := (quarter1-1-fraction)>>63 + (quarter2-1-fraction)>>63 + (quarter3-1-fraction)>>63
	return min(max(1+octave*perOctave+int(quarter), 0), Buckets-1)
}

// UpperBound returns the longest duration in a bucket. The last bucket has none, so UpperBound
// returns that of the previous one.
func UpperBound(bucket int) time.Duration {
	octave := firstOctave + float64(min(bucket, Buckets-2))/perOctave
	return time.Duration(math.Exp2(octave) * float64(time.Second))
}

// Snapshot is the content of a histogram at one moment.
type Snapshot struct {
	Counts [Buckets]uint64
	Sum    time.Duration
}

// Snapshot copies the histogram into s. Durations observed during the copy may be included in part.
func (h *Histogram) Snapshot(s *Snapshot) {
	for i := range h.buckets {
		s.Counts[i] = h.buckets[i].Load()
	}
	s.Sum = time.Duration(h.sum.Load())
}

// Count returns the number of durations.
func (s *Snapshot) Count() (n uint64) {
	for _, c := range s.Counts {
		n += c
	}
	return n
}

// Since subtracts an earlier snapshot of the same histogram.
func (s *Snapshot) Since(earlier *Snapshot) {
	for i := range s.Counts {
		s.Counts[i] -= min(earlier.Counts[i], s.Counts[i])
	}
	s.Sum -= earlier.Sum
}

// Quantile estimates the duration below which a fraction q of the durations lie. It returns the
// upper bound of the bucket in which that fraction is reached, or 0 if there are no durations.
func (s *Snapshot) Quantile(q float64) time.Duration {
	n := s.Count()
	if n == 0 {
		return 0
	}
	rank := max(uint64(q*float64(n)+0.5), 1)
	var sum uint64
	for i, c := range s.Counts {
		if sum += c; sum >= rank {
			return UpperBound(i)
		}
	}
	return UpperBound(Buckets - 1)
}
