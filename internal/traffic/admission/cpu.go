package admission

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// A handler that keeps its processor for longer than minCompute is taken to compute.
	minCompute = time.Millisecond
	// slowYield is the time for a turn through the scheduler that means that all processors are busy. A handler that
	// computes keeps its processor for 10 ms.
	slowYield = 5 * time.Millisecond
	// maxCompute is how long a handler holds up the next one, because other code may be what keeps the processors busy.
	maxCompute = time.Second
)

// Processors is the window of Go code: it keeps the handlers of one method from starting faster than the process runs them.
// Otherwise they would share the processors, and all be late. Handlers that block hold up nothing.
//
// Invariant: beyond one running handler per processor, a handler starts only with a slot of starts. It frees that when it
// blocks or returns, or a processor is idle.
type Processors struct {
	count   int64
	running atomic.Int64
	starts  *Queue
}

// NewProcessors returns a window whose waiters count towards memory, which may be nil.
func NewProcessors(memory Memory) *Processors {
	count := runtime.GOMAXPROCS(0)
	return &Processors{count: int64(count), starts: newQueue(fixed(count), memory)}
}

// Run calls handler on this goroutine, unless it fails like Queue.Acquire.
func (p *Processors) Run(ctx context.Context, work Work, handler func()) error {
	defer p.running.Add(-1)
	if p.running.Add(1) > p.count {
		slot, err := p.starts.Acquire(ctx, work)
		if err != nil {
			return err
		}
		var returned atomic.Bool
		defer returned.Store(true)
		go releaseWhenIdle(slot, time.Now(), &returned) // It is the next to run on this processor.
	}
	handler()
	return nil
}

func releaseWhenIdle(slot Slot, began time.Time, returned *atomic.Bool) {
	if time.Since(began) > minCompute {
		for !returned.Load() && time.Since(began) < maxCompute && !hasSpareCPU() {
			continue
		}
	}
	slot.Release(0, nil)
}

// hasSpareCPU reports whether a goroutine of this process gets a processor promptly.
func hasSpareCPU() bool {
	began := time.Now()
	runtime.Gosched()
	return time.Since(began) < slowYield
}
