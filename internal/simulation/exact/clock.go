package exact

import (
	"sync/atomic"
	"time"
)

// yieldTime is the virtual time that one yield takes. Without it, a loop that yields until a
// deadline would never finish.
const yieldTime = time.Microsecond

// clock is the virtual clock of a program. It advances only when the program sleeps, that is, when
// all its goroutines are blocked. Computation takes no time.
//
// Only the program calls the clock, from one goroutine. Other goroutines read moves and set
// stopped, which aborts the program the next time it reads the clock.
type clock struct {
	now     int64 // ns since 1970, for both the wall clock and the monotonic clock
	moves   atomic.Uint64
	stopped atomic.Pointer[error]
}

// check panics with the error passed to stop, and wazero returns it as the error of the call. Go's
// scheduler reads the clock whenever there are timers, so only a program that computes endlessly
// never gets here.
func (c *clock) check() {
	if err := c.stopped.Load(); err != nil {
		panic(*err)
	}
}

// stop aborts the program with err. Only the first call has an effect.
func (c *clock) stop(err error) { c.stopped.CompareAndSwap(nil, &err) }

func (c *clock) walltime() (sec int64, nsec int32) {
	c.check()
	return c.now / int64(time.Second), int32(c.now % int64(time.Second))
}

// nanotime returns the monotonic time. It must not return 0, which Go considers a broken clock.
func (c *clock) nanotime() int64 {
	c.check()
	return c.now
}

func (c *clock) sleep(ns int64) {
	c.check()
	if ns > 0 {
		c.now += ns
		c.moves.Add(1)
	}
}

func (c *clock) yield() { c.sleep(int64(yieldTime)) }
