package metrics

import (
	"iter"
	"math"
	"sync/atomic"
	"time"
)

// Counter is a monotonically increasing count. The zero value is ready to use.
type Counter = atomic.Uint64

// The bucket bounds match those of a Prometheus native histogram, so exporting loses no precision.
// An octave is the range from one power of two to the next.
const (
	// perOctave is the number of buckets per octave. With four, a quantile is overestimated by at
	// most 19%.
	perOctave = 4
	// NativeSchema is the resolution as a native histogram schema: log2 of perOctave.
	NativeSchema = 2
	// firstOctave is log2 of ZeroThreshold.
	firstOctave = -20
	// ZeroThreshold is the upper bound of the first bucket in seconds, about 1 µs.
	ZeroThreshold = 1.0 / (1 << -firstOctave)
	// octaves is the number of octaves that the buckets after the first one cover.
	octaves = 28
	// Buckets is the number of buckets in a histogram. The last one counts all durations above
	// about 215 s.
	Buckets = 1 + octaves*perOctave
	// The lowest and the highest upper bound of a classic bucket, as log2 of seconds.
	firstClassic = -16 // 15 µs
	lastClassic  = 6   // 64 s
)

// The float64 mantissas of 2^(1/4), 2^(2/4) and 2^(3/4).
const (
	mantissaBits = 52
	quarter1     = 0x306fe0a31b715
	quarter2     = 0x6a09e667f3bcd
	quarter3     = 0xae89f995ad3ad
)

// Histogram counts durations in exponential buckets. It is lock-free and safe for concurrent use.
// The zero value is ready to use.
type Histogram struct {
	buckets   [Buckets]atomic.Uint64
	sum       atomic.Int64              // nanoseconds
	exemplars atomic.Pointer[exemplars] // nil until the first SetExemplar
}

// exemplars holds the latest exemplar of each octave.
type exemplars [1 + octaves]atomic.Pointer[Exemplar]

// Exemplar links an observed duration to the trace of its call.
type Exemplar struct {
	Duration time.Duration
	TraceID  string
	Time     time.Time
}

// Observe adds one duration. A negative one counts as 0.
func (h *Histogram) Observe(d time.Duration) {
	h.buckets[bucketOf(d)].Add(1)
	h.sum.Add(int64(max(d, 0)))
}

// SetExemplar records the trace of an observed duration. It replaces the previous exemplar in the
// same power-of-two range.
func (h *Histogram) SetExemplar(d time.Duration, traceID string, at time.Time) {
	if h.exemplars.Load() == nil {
		h.exemplars.CompareAndSwap(nil, new(exemplars))
	}
	h.exemplars.Load()[(bucketOf(d)+perOctave-1)/perOctave].Store(&Exemplar{d, traceID, at})
}

// latestExemplars returns the stored exemplars, shortest duration first.
func (h *Histogram) latestExemplars() (all []Exemplar) {
	slots := h.exemplars.Load()
	if slots == nil {
		return nil
	}
	for i := range slots {
		if e := slots[i].Load(); e != nil {
			all = append(all, *e)
		}
	}
	return all
}

// bucketOf returns the index of the bucket for d. For speed, it derives the logarithm from the
// exponent and mantissa of a float64.
func bucketOf(d time.Duration) int {
	// Take the next lower float, because a bucket includes its upper bound.
	seconds := math.Float64bits(float64(max(d, 1))*1e-9) - 1
	octave := int(seconds>>mantissaBits) - 1023 - firstOctave
	mantissa := seconds & (1<<mantissaBits - 1)
	// Count the thresholds that the mantissa reaches, without branches: each subtraction wraps
	// around, which sets the top bit, if the mantissa is at least that threshold.
	quarter := (quarter1-1-mantissa)>>63 + (quarter2-1-mantissa)>>63 + (quarter3-1-mantissa)>>63
	return min(max(1+octave*perOctave+int(quarter), 0), Buckets-1)
}

// UpperBound returns the inclusive upper bound of a bucket. For the last bucket, which is
// unbounded, it returns the bound of the previous one.
func UpperBound(bucket int) time.Duration {
	octave := firstOctave + float64(min(bucket, Buckets-2))/perOctave
	return time.Duration(math.Exp2(octave) * float64(time.Second))
}

type Snapshot struct {
	Counts [Buckets]uint64
	Sum    time.Duration
}

// Snapshot copies the histogram into s. The copy is not atomic: a concurrent observation may be in
// the counts but not in the sum, or the reverse.
func (h *Histogram) Snapshot(s *Snapshot) {
	for i := range h.buckets {
		s.Counts[i] = h.buckets[i].Load()
	}
	s.Sum = time.Duration(h.sum.Load())
}

func (s *Snapshot) Count() (n uint64) {
	for _, c := range s.Counts {
		n += c
	}
	return n
}

// subtract removes the observations of an earlier snapshot of the same histogram.
func (s *Snapshot) subtract(earlier *Snapshot) {
	for i := range s.Counts {
		s.Counts[i] -= min(earlier.Counts[i], s.Counts[i])
	}
	s.Sum -= earlier.Sum
}

// NativeBuckets returns the non-zero counts by their native histogram index. It omits Counts[0],
// which is the zero bucket of a native histogram.
func (s *Snapshot) NativeBuckets() map[int]int64 {
	buckets := make(map[int]int64)
	for i, n := range s.Counts {
		if i > 0 && n > 0 {
			buckets[i+firstOctave*perOctave] = int64(n)
		}
	}
	return buckets
}

// ClassicBuckets yields the upper bound in seconds and the cumulative count of each bucket of a
// classic Prometheus histogram, except +Inf. The bounds are powers of two.
func (s *Snapshot) ClassicBuckets() iter.Seq2[float64, uint64] {
	return func(yield func(float64, uint64) bool) {
		var sum uint64
		for i, n := range s.Counts {
			sum += n
			octave := firstOctave + i/perOctave
			if i%perOctave == 0 && octave >= firstClassic && octave <= lastClassic && !yield(math.Exp2(float64(octave)), sum) {
				return
			}
		}
	}
}

// quantile returns the upper bound of the bucket that contains the q-quantile, or 0 if the snapshot
// is empty.
func (s *Snapshot) quantile(q float64) time.Duration {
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
