package admission

import (
	"cmp"
	"math"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"
)

// Priority determines which calls are rejected first. The numbers are those on the wire.
type Priority uint8

// Priorities. They come from remote callers, so unknown values count as Default.
const (
	Default   Priority = 0
	Critical  Priority = 1 // may use the whole limit
	Sheddable Priority = 2 // rejected first
)

const priorities = 3

// Outcome says how to interpret the latency of a call.
type Outcome uint8

const (
	Done    Outcome = iota // the handler ran, so the latency is sampled
	Late                   // the caller had timed out or cancelled, which counts as overload
	Ignored                // rejected or failed early, so the latency is not sampled
)

const (
	DefaultMin     = 4
	DefaultInitial = 64
	DefaultMax     = 8192
)

// Config configures a Limiter. The zero value uses the defaults.
type Config struct {
	Min, Initial, Max int // bounds and initial value of the limit, in concurrent calls
}

// Limiter limits how many calls of a service run at the same time. Create it with New.
//
// Invariant: the number of calls between Acquire and Release is at most the limit that applied when
// the latest of them was admitted, plus those that Resume has added.
type Limiter struct {
	inflight atomic.Int64
	_        [56]byte // keeps inflight on its own cache line

	bounds     [priorities]atomic.Int64 // limits for inflight, by priority
	retry      atomic.Int64             // nanoseconds of backoff suggested to rejected callers
	due        atomic.Int64             // when the next Release evaluates the window
	sampleFrom atomic.Int64             // calls that began earlier reflect an older limit and do not count
	peak       atomic.Int64             // highest inflight in this window
	late       atomic.Int64             // late calls in this window
	sheds      atomic.Int64             // rejected calls in this window

	refused [priorities]atomic.Uint64 // since the limiter was created

	mu sync.Mutex
	control
}

func New(cfg Config) *Limiter {
	l := &Limiter{control: control{cfg: cfg.withDefaults()}}
	l.limit = float64(l.cfg.Initial)
	l.setBoundsLocked(l.limit)
	l.retry.Store(int64(minRetry))
	return l
}

func (c Config) withDefaults() Config {
	c.Min = cmp.Or(max(c.Min, 0), DefaultMin)
	c.Max = max(cmp.Or(max(c.Max, 0), DefaultMax), c.Min)
	c.Initial = cmp.Or(max(c.Initial, 0), DefaultInitial)
	c.Initial = min(max(c.Initial, c.Min), c.Max)
	return c
}

// Class is a set of calls with similar latency, such as the calls of one method. All classes of a
// limiter share its limit. Classes are never removed, so do not create them for untrusted names.
type Class struct {
	limiter  *Limiter
	samples  atomic.Uint64 // calls of this window above countShift, and the sum of their logTime below it
	baseline float64       // logTime without load; guarded by the limiter's mu
	known    bool          // baseline is set
}

// countShift leaves 40 bits for the sum and 24 bits for the count. A window of 20 ms would overflow
// them only with over 800,000 calls per millisecond.
const countShift = 40

// Class adds a class that shares l's limit and has its own baseline latency.
func (l *Limiter) Class() *Class {
	c := &Class{limiter: l}
	l.mu.Lock()
	l.classes = append(l.classes, c)
	l.mu.Unlock()
	return c
}

// Acquire admits a call, which must then be released. If it rejects the call, retryAfter is how
// long the caller should wait before it tries again.
func (c *Class) Acquire(p Priority) (ok bool, retryAfter time.Duration) {
	l := c.limiter
	if p >= priorities {
		p = Default
	}
	n := l.inflight.Add(1)
	if n > l.bounds[p].Load() {
		l.inflight.Add(-1)
		return false, l.reject(p)
	}
	for peak := l.peak.Load(); n > peak && !l.peak.CompareAndSwap(peak, n); peak = l.peak.Load() {
	}
	return true, 0
}

// Resume readmits a call that was released while it waited for something else. It never rejects,
// because the call was admitted before. The call must be released again.
func (c *Class) Resume() { c.limiter.inflight.Add(1) }

// reject counts a rejected call and returns how long its caller should wait. Sheddable calls wait
// twice as long.
func (l *Limiter) reject(p Priority) time.Duration {
	l.refused[p].Add(1)
	l.sheds.Add(1)
	wait := time.Duration(l.retry.Load())
	if p == Sheddable {
		return 2 * wait
	}
	return wait
}

// Release frees the slot of an admitted call, and samples took, the time since Acquire, unless
// outcome is Ignored. now is monotonic time since any fixed origin; it may be slightly reordered.
func (c *Class) Release(now, took time.Duration, outcome Outcome) {
	l := c.limiter
	l.inflight.Add(-1)
	if outcome != Ignored && int64(now-took) >= l.sampleFrom.Load() {
		c.samples.Add(1<<countShift | logTime(took))
		if outcome == Late {
			l.late.Add(1)
		}
	}
	if int64(now) >= l.due.Load() && l.mu.TryLock() {
		l.advanceLocked(now)
		l.mu.Unlock()
	}
}

// Limit returns how many critical calls may run at the same time. While the limiter probes, other
// calls may use only a part of it.
func (l *Limiter) Limit() int { return int(l.bounds[Critical].Load()) }

// InFlight returns the number of calls that were admitted or resumed and not released yet.
func (l *Limiter) InFlight() int { return int(max(l.inflight.Load(), 0)) }

// Refused returns how many calls of a priority were rejected so far.
func (l *Limiter) Refused(p Priority) uint64 {
	if p >= priorities {
		p = Default
	}
	return l.refused[p].Load()
}

// octave is the number of logTime units per doubling of the time.
const octave = 256

// logTime returns the binary logarithm of a time in nanoseconds, in units of 1/octave. It
// interpolates linearly between powers of two. The result is off by at most 9 % of a doubling, and
// costs 1 ns.
func logTime(d time.Duration) uint64 {
	ns := uint64(max(d, 1))
	whole := bits.Len64(ns) - 1
	return uint64(whole)*octave + (ns<<(63-whole))<<1>>56
}

// timeOf is the approximate inverse of logTime.
func timeOf(log float64) time.Duration { return time.Duration(math.Exp2(log / octave)) }
