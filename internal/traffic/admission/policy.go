package admission

import (
	"math"
	"math/bits"
	"time"
)

// unlimited is the limit of a policy that has none.
const unlimited = math.MaxInt32

// policy decides how many slots a Queue has. It does no I/O, and reads no clock.
type policy interface {
	// limit is called after each event of the queue. Times count from the queue's creation.
	limit(now pressure) int
	// observe reports work that has returned.
	observe(s sample)
	// saturated reports whether more slots would not raise the throughput, so that the wait can be predicted.
	saturated() bool
}

// pressure describes the work that wants slots.
type pressure struct {
	at time.Duration
	// quiet is for how long no work has had to wait.
	quiet time.Duration
	// timeout is that of the queue's work.
	timeout time.Duration
}

// sample describes one piece of work that has returned.
type sample struct {
	began, ended time.Duration
	// concurrency is the number of slots that were taken once it had its own.
	concurrency int
	// took is how long it has held its slot, without the time for which it was idle.
	took    time.Duration
	timeout time.Duration
	outcome outcome
}

type outcome uint8

const (
	inTime  outcome = iota
	aborted         // it has given up at its timeout
	overdue         // it has ignored its timeout, and has completed later
)

// fixed is a constant limit.
type fixed int

func (f fixed) limit(pressure) int { return int(f) }
func (fixed) observe(sample)       {}
func (fixed) saturated() bool      { return true }

// timeouts has a bit for each of the last recentHandlers, which is set if it has timed out.
type timeouts uint32

const recentHandlers = 20

func (t *timeouts) add(s sample) {
	*t = *t << 1 & (1<<recentHandlers - 1)
	if s.outcome != inTime {
		*t |= 1
	}
}

func (t timeouts) any() bool { return t != 0 }

func (t timeouts) areMost() bool { return bits.OnesCount32(uint32(t)) > recentHandlers/2 }

// round sums up work that has run under one limit.
type round struct {
	since       time.Duration // earlier work does not count
	samples     int
	took        time.Duration
	concurrency int
}

func (r *round) add(s sample) {
	if s.began >= r.since {
		r.samples++
		r.took += s.took
		r.concurrency += s.concurrency
	}
}

// latency and meanConcurrency need a sample.
func (r *round) latency() time.Duration   { return max(r.took/time.Duration(r.samples), 1) }
func (r *round) meanConcurrency() float64 { return float64(r.concurrency) / float64(r.samples) }

func scale(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }
