package admission

import (
	"math/bits"
	"runtime"
	"sync/atomic"
	"time"
)

// Go shares its processors among all goroutines that want one. So under overload, handlers that compute would all be late,
// and gossip would wait behind them until the node is declared dead. A node therefore finds out which plain methods compute,
// and lets their calls wait in one compute queue.
//
// Go has no CPU clock for a goroutine. But a goroutine that is started just before a handler runs as soon as that handler
// blocks, is preempted, or leaves another processor idle. The time until then is the handler's time slice.
//
// Entities and steps use Processors instead. They pass a queue anyway, and can afford to treat every handler as if it might compute.

const (
	// minStartDelay is the wait before a handler's start from which its time slice is measured. Below it, processors are not scarce.
	minStartDelay = 10 * time.Millisecond
	// sampleGap limits how often the time slices of a method are measured, unless it computes.
	sampleGap = time.Millisecond
	// A method computes while computeEvidence of its recentSlices have lasted for longSlice. Fewer may be pauses of the process.
	longSlice       = 100 * time.Microsecond
	recentSlices    = 16
	computeEvidence = 3
	// yieldAfter is less than the 10 ms after which Go preempts a goroutine; see TimeSlice.
	yieldAfter = 8 * time.Millisecond
	// slotsPerProcessor gives the handlers a fair share beside other busy goroutines, and keeps the run queue short.
	slotsPerProcessor = 2
)

// NewComputeQueue returns the queue for the calls that have the StartMode AfterQueue. It rejects none of a burst that can meet its
// deadlines, so its waiters count towards no Memory. The limit on a node's calls in flight bounds them.
func NewComputeQueue() *Queue {
	q := newQueue(perProcessor{}, nil)
	q.isForCompute = true
	return q
}

type perProcessor struct{}

func (perProcessor) limit(pressure) int { return slotsPerProcessor * runtime.GOMAXPROCS(0) }
func (perProcessor) observe(sample)     {}
func (perProcessor) saturated() bool    { return true }

// StartMode says how a handler starts.
type StartMode uint8

// The ways to start.
const (
	AtOnce     StartMode = iota
	Measured             // at once, within a TimeSlice
	AfterQueue           // within a TimeSlice that holds a slot of the compute queue
)

// CPUUse records whether the handlers of one method compute. The zero value is ready, and safe for concurrent use.
type CPUUse struct {
	longSlices atomic.Uint32 // a bit for each of the recentSlices
	sampledAt  atomic.Int64
}

// StartOf returns how a call starts. The two times count from the same instant. A nil CPUUse always returns AtOnce.
func (u *CPUUse) StartOf(arrived, now time.Duration) StartMode {
	switch {
	case u == nil:
		return AtOnce
	case bits.OnesCount32(u.longSlices.Load()) >= computeEvidence:
		return AfterQueue
	case now-arrived < minStartDelay || now-time.Duration(u.sampledAt.Load()) < sampleGap:
		return AtOnce
	}
	u.sampledAt.Store(int64(now))
	return Measured
}

// observe may lose a concurrent sample.
func (u *CPUUse) observe(length time.Duration) {
	recent := u.longSlices.Load() << 1 & (1<<recentSlices - 1)
	if length >= longSlice {
		recent |= 1
	}
	u.longSlices.Store(recent)
}

// TimeSlice is the time for which a handler keeps its processor after its start.
//
// Invariant: it frees its slot when the handler returns or loses its processor, so a handler that blocks holds up nothing. But
// once the handlers have computed for yieldAfter, a slot first waits for one round of the scheduler. Otherwise each
// preempted handler would start another, and they would all overtake the goroutines that wait for a processor.
type TimeSlice struct {
	use        *CPUUse
	slot       Slot // zero unless the call has waited in the compute queue
	began      time.Time
	isMeasured atomic.Bool
	isReleased atomic.Bool
}

// Begin must directly precede the handler, on its goroutine. Call End when the handler returns. slot may be zero.
func (u *CPUUse) Begin(slot Slot) *TimeSlice {
	s := &TimeSlice{use: u, slot: slot, began: time.Now()}
	go func() {
		if !s.measure() || slot.queue == nil {
			return
		}
		if computed := &slot.queue.computed; time.Duration(computed.Load()) >= yieldAfter {
			computed.Store(0)
			runtime.Gosched()
		}
		s.release()
	}()
	return s
}

// End reports that the handler has returned.
func (s *TimeSlice) End() {
	s.measure()
	s.release()
}

func (s *TimeSlice) measure() (isFirst bool) {
	if s.isMeasured.Swap(true) {
		return false
	}
	length := time.Since(s.began)
	s.use.observe(length)
	if s.slot.queue != nil {
		s.slot.queue.computed.Add(int64(length))
	}
	return true
}

func (s *TimeSlice) release() {
	if s.slot.queue != nil && !s.isReleased.Swap(true) {
		s.slot.Release(0, nil)
	}
}
