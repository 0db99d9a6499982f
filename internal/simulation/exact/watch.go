package exact

import (
	"context"
	"errors"
	"fmt"
	"time"
)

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
	stuck := make(<-chan time.Time) // never fires
	if limit > 0 {
		t := time.NewTicker(limit)
		defer t.Stop()
		stuck = t.C
	}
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
