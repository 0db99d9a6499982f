package admission

import (
	"runtime"
	"time"
)

const (
	// slowYield is the time for a turn through the scheduler that means that all processors are busy. A handler that
	// computes keeps its processor for 10 ms.
	slowYield = 5 * time.Millisecond
	// While calls wait, the CPU is checked every cpuInterval. A shortage is remembered for starvationMemory checks.
	cpuInterval      = 100 * time.Millisecond
	starvationMemory = 10
	// A cpuCap halves after this many busy ticks in a row, and doubles after capRecovery without them.
	busyTicks   = 2
	capRecovery = time.Second
	// Above maxComputing slots per processor, the handlers must be mostly waiting, so the cap does not apply.
	maxComputing = 8
)

// hasSpareCPU reports whether a goroutine of this process gets a processor promptly.
func hasSpareCPU() bool {
	began := time.Now()
	runtime.Gosched()
	return time.Since(began) < slowYield
}

// cpuCap keeps background work that computes in the node's own process from taking all processors. Each step of a
// call would then wait for a time slice. The zero value is no cap.
//
// Invariant: one slot is always left.
type cpuCap struct {
	slots int // 0: none
	busy  int // consecutive ticks without spare CPU
	// quiet is the time since the cap has last changed.
	quiet time.Duration
}

func (c *cpuCap) apply(limit int) int {
	if c.slots == 0 {
		return limit
	}
	return min(limit, c.slots)
}

// tick advances the time. limit is the current one, and busy means that its work may be holding all processors.
func (c *cpuCap) tick(elapsed time.Duration, limit int, busy bool) {
	c.quiet += elapsed
	c.busy++
	if !busy {
		c.busy = 0
	}

	plausible := maxComputing * runtime.GOMAXPROCS(0)
	switch {
	case c.busy >= busyTicks && limit <= plausible:
		*c = cpuCap{slots: max(limit/2, 1)}
	case c.slots > plausible:
		*c = cpuCap{}
	case c.slots > 0 && c.quiet >= capRecovery:
		*c = cpuCap{slots: 2 * c.slots}
	}
}
