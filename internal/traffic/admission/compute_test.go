package admission

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAMethodWithRepeatedLongTimeSlicesWaitsForAProcessor(t *testing.T) {
	var use CPUUse
	now := time.Hour
	expect := func(when string, delay time.Duration, want StartMode) {
		t.Helper()
		if got := use.StartOf(now-delay, now); got != want {
			t.Errorf("%s: the start is %d, want %d", when, got, want)
		}
	}
	expect("on time", minStartDelay-1, AtOnce)
	expect("delayed", minStartDelay, Measured)
	expect("right after a sample", minStartDelay, AtOnce)
	for i := range 100 {
		use.observe(map[bool]time.Duration{true: time.Second, false: time.Microsecond}[i%10 == 0])
		expect("with rare pauses", 0, AtOnce)
	}
	for range computeEvidence {
		use.observe(200 * time.Microsecond)
	}
	expect("computing", 0, AfterQueue)
	for range 16 {
		use.observe(time.Microsecond)
	}
	expect("cheap again", 0, AtOnce)
}

func TestHandlerThatBlocksFreesItsProcessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewComputeQueue()
		var use CPUUse
		began := time.Now()
		var handlers sync.WaitGroup
		for range 1000 {
			handlers.Go(func() {
				slot, err := q.Acquire(t.Context(), Work{Deadline: began.Add(time.Minute)})
				if err != nil {
					t.Error(err)
					return
				}
				defer use.Begin(slot).End()
				time.Sleep(time.Second)
			})
		}
		handlers.Wait()
		if took := time.Since(began); took != time.Second || q.Stats().Running != 0 || use.StartOf(0, 0) != AtOnce {
			t.Errorf("took %v; %+v", took, q.Stats())
		}
	})
}

// computeFor offers calls of 2 ms with a timeout of 5 s, and returns how many were in time and how many were late.
func computeFor(ctx context.Context, calls int, gap time.Duration) (inTime, late int64) {
	q := NewComputeQueue()
	var good, bad atomic.Int64
	var all sync.WaitGroup
	for range calls {
		time.Sleep(gap)
		deadline := time.Now().Add(5 * time.Second)
		all.Go(func() {
			slot, err := q.Acquire(ctx, Work{Deadline: deadline})
			if err != nil {
				return
			}
			time.Sleep(2 * time.Millisecond)
			if slot.Release(0, nil); time.Now().After(deadline) {
				bad.Add(1)
			} else {
				good.Add(1)
			}
		})
	}
	all.Wait()
	return good.Load(), bad.Load()
}

func TestComputeQueueServesABurstThatBarelyFits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 2490 * slotsPerProcessor * min(runtime.GOMAXPROCS(0), 4)
		if inTime, _ := computeFor(t.Context(), calls, 0); inTime != int64(calls) {
			t.Errorf("%d of %d calls were in time", inTime, calls)
		}
	})
}

func TestComputeQueueKeepsItsGoodputUnderOverload(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		const capacity = 500 * slotsPerProcessor
		inTime, late := computeFor(t.Context(), 20*4*capacity, time.Second/(4*capacity))
		if inTime < 20*capacity || late > 0 {
			t.Errorf("in 20 s, %d calls were in time, and %d were late", inTime, late)
		}
	})
}
