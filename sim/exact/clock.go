package exact

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// yieldTime is the virtual time that one yield takes. Without it, a loop that yields until a
// deadline would never finish.
const yieldTime = time.Microsecond

// clock is the virtual clock of a program. It advances only when the program yields or sleeps, that
// is, when all its goroutines are blocked. Computation takes no time.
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

// stop makes the program's next use of the clock abort it with err. Only the first call counts.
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

// errAbandoned is added to the error of a run that could not be stopped. A program that computes
// without reading its clock keeps running in this process. It blocks the garbage collector, so the
// process should exit soon.
var errAbandoned = errors.New("exact: the program does not read its clock and cannot be stopped")

// stopTimeout is how long to wait for a stopped program to read its clock and exit.
const stopTimeout = 10 * time.Second

// runWithWatchdog calls run, which must be the only user of c. It stops the program when ctx is
// done, or when the clock has not advanced for limit. A negative limit disables that check.
func runWithWatchdog(ctx context.Context, c *clock, limit time.Duration, run func() error) error {
	done := make(chan error, 1)
	go func() { done <- run() }()
	stuck := time.Tick(limit) // nil if limit is negative
	for moves := c.moves.Load(); ; {
		var cause error
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			cause = ctx.Err()
		case <-stuck:
			// The clock is compared between ticks, so up to twice the limit may pass.
			if now := c.moves.Load(); now != moves {
				moves = now
				continue
			}
			cause = fmt.Errorf("%w since %v of real time", ErrStuck, limit)
		}
		c.stop(cause)
		select {
		case err := <-done:
			if errors.Is(err, cause) {
				return cause // without the WebAssembly stack trace
			}
			return err
		case <-time.After(stopTimeout):
			return fmt.Errorf("%w; %w", cause, errAbandoned)
		}
	}
}
