package admission

import (
	"math/bits"
	"runtime"
	"sync/atomic"
	"time"
)

// Go shares its processors among all goroutines that want one. So under overload, handlers that compute would all be late,
// and gossip would wait behind them until the node is declared dead. A node therefore finds out which plain methods compute,
// and lets their calls wait in one ComputeQueue.
//
// Go has no CPU clock for a goroutine. But a goroutine that is started just before a handler runs as soon as that handler
// blocks, is preempted, or leaves another processor idle. The time until then is the handler's stint.

const (
	// minStartDelay is the wait before a handler's start from which its stint is measured. Below it, processors are not scarce.
	minStartDelay = 10 * time.Millisecond
	// sampleGap limits how often the stints of a method are measured, unless it computes.
	sampleGap = time.Millisecond
	// A method computes while computeEvidence of its latest 16 stints have lasted for longStint. Fewer may be pauses of the process.
	longStint       = 100 * time.Microsecond
	computeEvidence = 3
	// slotsPerProcessor gives the handlers a fair share beside other busy goroutines, and keeps the run queue short.
	slotsPerProcessor = 2
)

// NewComputeQueue returns the queue for the calls that have the Start AfterQueue. It rejects none of a burst that can meet its
// deadlines, so its waiters count towards no Memory. The limit on a node's calls in flight bounds them.
func NewComputeQueue() *Queue {
	q := newQueue(perProcessor{}, nil)
	q.isPatient = true
	return q
}

type perProcessor struct{}

func (perProcessor) limit(pressure) int { return slotsPerProcessor * runtime.GOMAXPROCS(0) }
func (perProcessor) observe(sample)     {}
func (perProcessor) saturated() bool    { return true }

// Start says how a handler starts.
type Start uint8

// The ways to start.
const (
	AtOnce     Start = iota
	Measured         // at once, within a Stint
	AfterQueue       // within a Stint that holds a slot of the ComputeQueue
)

// CPUUse records whether the handlers of one method compute. The zero value is ready, and safe for concurrent use.
type CPUUse struct {
	longStints atomic.Uint32 // a bit for each of the latest 16 stints
	sampledAt  atomic.Int64
}

// StartOf returns how a call starts. The two times count from the same instant. A nil CPUUse always returns AtOnce.
func (u *CPUUse) StartOf(arrived, now time.Duration) Start {
	switch {
	case u == nil:
		return AtOnce
	case bits.OnesCount32(u.longStints.Load()) >= computeEvidence:
		return AfterQueue
	case now-arrived < minStartDelay || now-time.Duration(u.sampledAt.Load()) < sampleGap:
		return AtOnce
	}
	u.sampledAt.Store(int64(now))
	return Measured
}

// observe may lose a concurrent sample.
func (u *CPUUse) observe(stint time.Duration) {
	recent := uint16(u.longStints.Load()) << 1
	if stint >= longStint {
		recent |= 1
	}
	u.longStints.Store(uint32(recent))
}

// Stint is the time for which a handler keeps its processor after its start.
//
// Invariant: it frees its slot when the handler returns, or else one round of the scheduler after the handler has lost its
// processor. So a handler that blocks holds up nothing, and each slot adds at most one preempted handler per round.
type Stint struct {
	use        *CPUUse
	slot       Slot // zero unless the call has waited in the ComputeQueue
	began      time.Time
	isMeasured atomic.Bool
	isReleased atomic.Bool
}

// Begin must directly precede the handler, on its goroutine. Call End when the handler returns. slot may be zero.
func (u *CPUUse) Begin(slot Slot) *Stint {
	s := &Stint{use: u, slot: slot, began: time.Now()}
	go func() {
		if s.measure() {
			runtime.Gosched()
			s.release()
		}
	}()
	return s
}

// End reports that the handler has returned.
func (s *Stint) End() {
	s.measure()
	s.release()
}

func (s *Stint) measure() (isFirst bool) {
	if isFirst = !s.isMeasured.Swap(true); isFirst {
		s.use.observe(time.Since(s.began))
	}
	return isFirst
}

func (s *Stint) release() {
	if s.slot.queue != nil && !s.isReleased.Swap(true) {
		s.slot.Release(0, nil)
	}
}
