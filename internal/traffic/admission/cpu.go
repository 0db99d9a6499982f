package admission

import (
	"context"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

const (
	// A handler that keeps its processor for longer than minCompute is taken to compute. Go preempts it after 10 ms.
	minCompute = 3 * time.Millisecond
	// maxCompute is how long a handler holds up the next one, because other code may be what keeps the processors busy.
	maxCompute   = time.Second
	pollInterval = time.Millisecond
)

// Processors is the window of Go code: it keeps the handlers of one method from starting faster than the process runs them.
// Otherwise they would share the processors, and all be late. Handlers that block hold up nothing.
//
// Invariant: beyond one running handler per slot, a handler starts only with a slot. It frees that when it returns, or when
// fewer goroutines want a processor than there are slots, or after maxCompute.
type Processors struct {
	starts     *Queue
	background *Queue       // see byCPU
	starved    atomic.Int64 // see byCPU
	running    atomic.Int64
	computedAt atomic.Pointer[time.Time] // when a handler last held its slot from its start to its end, for over minCompute
}

// NewProcessors returns a window whose waiters count towards memory, which may be nil.
func NewProcessors(memory *Memory) *Processors {
	p := &Processors{starts: newQueue(fixed(runtime.GOMAXPROCS(0)), memory)}
	p.background = newQueue(&byCPU{slots: unlimited, starved: &p.starved}, memory)
	return p
}

// Run calls handler on this goroutine, unless it fails like Queue.Acquire.
func (p *Processors) Run(ctx context.Context, work Work, handler func()) error {
	if work.Lane == BackgroundLane {
		slot, err := p.background.Acquire(ctx, work)
		if err != nil {
			return err
		}
		defer p.releaseBackground(slot, time.Now())
	}
	defer p.running.Add(-1)
	if slots := p.starts.limit.Load(); p.running.Add(1) > slots {
		slot, err := p.starts.Acquire(ctx, work)
		if err != nil {
			return err
		}
		h := &hold{processors: p, slot: slot, began: time.Now()}
		defer h.returned()
		go h.releaseWhenIdle(slots) // It runs as soon as the handler blocks, or another processor is idle.
	}
	handler()
	return nil
}

func (p *Processors) releaseBackground(slot Slot, began time.Time) {
	if returned := time.Now(); returned.Sub(began) > minCompute && slot.concurrency >= int(p.starts.limit.Load()) {
		if runtime.Gosched(); time.Since(returned) > minCompute {
			p.starved.Add(1)
		} else {
			p.starved.Store(0)
		}
	}
	slot.Release(0, nil)
}

// byCPU keeps background work from taking all processors, even if it computes only after it has blocked. Each step of a call
// would then wait for a time slice. The limit halves while goroutines wait for a processor, and doubles each second.
type byCPU struct {
	slots     int
	changedAt time.Duration
	starved   *atomic.Int64 // how many handlers in a row have found no spare processor when they returned
}

func (b *byCPU) limit(now pressure) int {
	for b.slots < unlimited && now.at-b.changedAt >= time.Second {
		b.slots = int(min(2*int64(b.slots), unlimited))
		b.changedAt += time.Second
	}
	return b.slots
}

func (b *byCPU) observe(s sample) {
	const evidence = 2 // One may be a garbage collection.
	if b.starved.Load() >= evidence {
		b.starved.Store(0)
		b.slots = max(min(b.slots, s.concurrency)/2, 1)
		b.changedAt = s.ended
	}
}

func (*byCPU) saturated() bool { return false }

// hold is a handler's slot of Processors.
type hold struct {
	processors *Processors
	slot       Slot
	began      time.Time
	released   atomic.Bool
}

func (h *hold) release() {
	if !h.released.Swap(true) {
		h.slot.Release(0, nil)
	}
}

func (h *hold) returned() {
	if !h.released.Load() && time.Since(h.began) > minCompute {
		h.processors.computedAt.Store(new(time.Now()))
	}
	h.release()
}

func (h *hold) releaseWhenIdle(slots int64) {
	runtime.Gosched() // The handler may only have been preempted, at the end of a time slice that it has inherited.
	last := h.processors.computedAt.Load()
	mayCompute := last != nil && time.Since(*last) < maxCompute || time.Since(h.began) > minCompute
	for mayCompute && !h.released.Load() && time.Since(h.began) < maxCompute && busyGoroutines() >= slots {
		time.Sleep(pollInterval)
	}
	h.release()
}

// busyGoroutines returns how many other goroutines have or want a processor.
func busyGoroutines() int64 {
	samples := []metrics.Sample{{Name: "/sched/goroutines/running:goroutines"}, {Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64()+samples[1].Value.Uint64()) - 1
}
