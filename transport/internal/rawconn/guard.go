package rawconn

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// tickInterval bounds how long the monitor sleeps during a term. It lets a goroutine run for 10 to 20 ms anyway.
	tickInterval = 15 * time.Millisecond
	// ticksPerTerm limits the ticks that a process wastes after it has become idle.
	ticksPerTerm = 4
	termLength   = ticksPerTerm * tickInterval
	// busyCalls is the number of system calls within termLength from which a term saves more than its ticks cost. A mesh
	// call makes three at each end, so this is about 100 mesh calls per second.
	busyCalls = 18
	// wakeUpsPerOrdinary keeps the monitor quick. It slows down after about seven timers without an ordinary call that wakes
	// it, and then takes 10 ms to free the processor of a goroutine that blocks in a system call.
	wakeUpsPerOrdinary = 5
)

// Guard decides whether a system call may be raw. Its zero value is ready to use, and a nil Guard allows no raw call.
// The connections of a process should share one. It needs no closing.
//
// The monitor of an idle process sleeps until the next timer is due. So calls are raw only during a term, in which
// the Guard keeps a timer pending. A term begins when the process is busy enough, and ends by itself.
//
// Invariant: while ticksLeft is positive, a tick is due within tickInterval. The call that begins a term is ordinary,
// so that the monitor wakes up and sees the timer.
type Guard struct {
	wakeUps   atomic.Uint32 // reads that have followed a wait
	ticksLeft atomic.Int32
	calls     atomic.Int32 // since countedFrom; it stops growing near busyCalls

	mu          sync.Mutex
	countedFrom time.Time
	timer       *time.Timer
}

// allowsRaw counts a system call that is about to be made, and reports whether it may be raw.
func (g *Guard) allowsRaw() bool {
	if g == nil {
		return false
	}
	if g.calls.Load() < busyCalls {
		g.calls.Add(1)
	}
	if g.ticksLeft.Load() > 0 {
		return true
	}
	g.beginTermIfBusy()
	return false
}

// mustWakeMonitor counts a read that follows a wait, and reports whether it must be ordinary. Only such a read is likely to
// find the monitor asleep.
func (g *Guard) mustWakeMonitor() bool { return g.wakeUps.Add(1)%wakeUpsPerOrdinary == 0 }

func (g *Guard) beginTermIfBusy() {
	if !g.mu.TryLock() {
		return
	}
	defer g.mu.Unlock()
	now := time.Now()
	isBusy := g.calls.Load() >= busyCalls
	if isBusy || now.Sub(g.countedFrom) >= termLength {
		g.calls.Store(0)
		g.countedFrom = now
	}
	if isBusy && g.ticksLeft.Load() == 0 {
		g.scheduleLocked(ticksPerTerm)
	}
}

func (g *Guard) tick() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.scheduleLocked(g.ticksLeft.Load() - 1)
}

func (g *Guard) scheduleLocked(ticks int32) {
	switch {
	case ticks == 0:
	case g.timer == nil:
		g.timer = time.AfterFunc(tickInterval, g.tick)
	default:
		g.timer.Reset(tickInterval)
	}
	g.ticksLeft.Store(ticks)
}
