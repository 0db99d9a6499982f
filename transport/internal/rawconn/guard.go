package rawconn

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// tickInterval bounds how long the monitor sleeps during a raw period. It lets a goroutine run for 10 to 20 ms anyway.
	tickInterval = 10 * time.Millisecond
	// ticksPerPeriod limits the ticks that a process wastes after it has become idle.
	ticksPerPeriod = 6
	rawPeriod      = ticksPerPeriod * tickInterval
	// busySyscalls is the number of system calls within rawPeriod from which a raw period saves more than its ticks cost. A mesh
	// call makes three at each end, so this is about 100 mesh calls per second.
	busySyscalls = 18
	// wakeUpsPerOrdinary keeps the monitor quick. It slows down after about seven timers without an ordinary call that wakes
	// it, and then takes 10 ms to free the processor of a goroutine that blocks in a system call.
	wakeUpsPerOrdinary = 5
)

// Guard decides whether a system call may be raw. Its zero value is ready to use, and a nil Guard allows no raw call.
// Share one among many connections, because each Guard runs a timer. It needs no closing.
//
// The monitor of an idle process sleeps until the next timer is due. So calls are raw only during a raw period, in which
// the Guard keeps a timer pending. A raw period begins when the process is busy enough, and ends by itself.
//
// Invariant: while ticksLeft is positive, a tick is due within tickInterval. The call that begins a raw period is ordinary,
// so that the monitor wakes up and sees the timer.
type Guard struct {
	wakeUps   atomic.Uint32 // reads that have followed a wait
	ticksLeft atomic.Int32
	syscalls  atomic.Int32 // since countedFrom; it stops growing near busySyscalls

	mu          sync.Mutex
	countedFrom time.Time
	timer       *time.Timer
}

// allowsRaw counts a system call that is about to be made, and reports whether it may be raw.
func (g *Guard) allowsRaw() bool {
	if g == nil {
		return false
	}
	if g.syscalls.Load() < busySyscalls {
		g.syscalls.Add(1)
	}
	if g.ticksLeft.Load() > 0 {
		return true
	}
	g.beginPeriodIfBusy()
	return false
}

// mustWakeMonitor counts a read that follows a wait, and reports whether it must be ordinary. Only such a read is likely to
// find the monitor asleep.
func (g *Guard) mustWakeMonitor() bool { return g.wakeUps.Add(1)%wakeUpsPerOrdinary == 0 }

func (g *Guard) beginPeriodIfBusy() {
	if !g.mu.TryLock() {
		return
	}
	defer g.mu.Unlock()
	now := time.Now()
	isBusy := g.syscalls.Load() >= busySyscalls
	if isBusy || now.Sub(g.countedFrom) >= rawPeriod {
		g.syscalls.Store(0)
		g.countedFrom = now
	}
	if isBusy && g.ticksLeft.Load() == 0 {
		g.scheduleLocked(ticksPerPeriod)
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
