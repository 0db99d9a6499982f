package testnode

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend/memory"
	"github.com/meshnode/meshnode/entity/store"
)

const (
	// The clock jumps only if nothing is due within minJump. That is longer than the lease of a claimed message, and
	// than the timer of a workflow's execution, so neither exists then.
	minJump = 10 * time.Second
	// A jump ends jumpLead before the next due time, because the dispatcher of messages polls once a second.
	jumpLead = 1100 * time.Millisecond
	// warmRun is how much of an advance passes without a jump. It covers the node's own short timers, such as that
	// before PresenceChanged.
	warmRun = 5 * time.Second
	// pollStep is how far time moves while something is due, and the node has yet to start it.
	pollStep = time.Millisecond
	// rounding is by how much the engine may round up the end of a sleep.
	rounding = 2 * time.Millisecond
	// storeLead bounds how far the store's timestamps are ahead of its clock. A message without a delay may thus be due
	// a moment from now. It is far below the shortest delay, which is a millisecond.
	storeLead = 100 * time.Microsecond
	// maxSettled is the number of handlers after which settle assumes an endless loop.
	maxSettled = 10_000
	// forever is a timeout that never expires.
	forever = time.Duration(1<<63 - 1)
)

// timeline skips time. It runs the node's clock through short waits. For a long one, whose gossip and polls would take
// too long to compute, it makes the clocks of the store and of the in-memory kinds jump.
//
// Invariant: it skips only while no handler or step runs, and never past something that is due.
type timeline struct {
	clock *clock
	store store.Store
	// jumps is the time.Duration by which the store's clock is ahead of virtual time.
	jumps atomic.Int64

	mu       sync.Mutex
	backends []*memory.Backend
}

func (t *timeline) jumped() time.Duration { return time.Duration(t.jumps.Load()) }

func (t *timeline) now() time.Time { return time.Now().Round(0).Add(t.jumped()) }

func (t *timeline) addBackend(b *memory.Backend) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.backends = append(t.backends, b)
}

// untilNext returns the time until the next message or timer is due, or forever.
func (t *timeline) untilNext() time.Duration {
	wait := forever
	consider := func(due time.Time) {
		if !due.IsZero() {
			wait = min(wait, due.Sub(t.now()))
		}
	}
	claims, _ := t.store.Claim(context.Background(), store.ClaimRequest{DefaultKindLimit: 1}) // Its Limit of 0 takes none.
	consider(claims.Next)

	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range t.backends {
		consider(b.NextTimer())
	}
	return wait
}

func (t *timeline) jump(d time.Duration) {
	t.jumps.Add(int64(d))
	_ = t.store.Advance(context.Background(), t.now()) // The store is in memory.
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range t.backends {
		b.Skip(d)
	}
}

// whenIdle calls f in a turn of the clock and returns true, unless a handler or step runs. Then it waits a moment.
func (t *timeline) whenIdle(f func()) (idle bool) {
	changed := t.clock.nextChange()
	t.clock.inTurn(func() {
		if idle = !t.clock.isBusy(); idle {
			f()
		}
	})
	if !idle {
		<-changed
	}
	return idle
}

// hop skips towards limit, until the next handler starts at the latest. It reports whether it could skip.
func (t *timeline) hop(limit time.Time) bool {
	return t.whenIdle(func() {
		next := t.untilNext()
		wait := min(max(next, pollStep), limit.Sub(t.now()))
		if wait > minJump {
			t.jump(wait - jumpLead)
			wait = jumpLead
		}
		t.clock.runWhileIdle(wait)
	})
}

// skipTo skips until the clock has reached limit. It returns how much of that time was spent on due work.
func (t *timeline) skipTo(limit time.Time) (working time.Duration) {
	for t.now().Before(limit) {
		began := t.now()
		isDue := t.untilNext() <= storeLead
		if !t.hop(limit) || isDue {
			working += t.now().Sub(began) + rounding
		}
	}
	return working
}

// advance skips d, and runs everything that becomes due on the way.
func (t *timeline) advance(d time.Duration) error {
	if err := t.settle(forever); err != nil || d == 0 {
		return err
	}
	end := t.now().Add(d)
	if err := checkYear(end); err != nil {
		return err
	}
	working := t.skipTo(t.now().Add(min(d, warmRun))) + t.skipTo(end)

	// Two sleeps of an hour take a little more than two hours, because the second begins only after the first has been
	// handled. A test that advances by two hours means both.
	t.skipTo(end.Add(rounding + min(working, d/100, time.Second)))
	return t.settle(forever)
}

func checkYear(t time.Time) error {
	if t.Year() > maxYear {
		return fmt.Errorf("cannot skip to the year %d; the clock ends with %d", t.Year(), maxYear)
	}
	return nil
}

// settle returns once no handler or step runs and nothing is due, or else after timeout, in real time.
func (t *timeline) settle(timeout time.Duration) error {
	began := t.clock.realTime()
	for handlers := 0; handlers < maxSettled; {
		settled := false
		t.whenIdle(func() {
			if settled = t.untilNext() > storeLead; !settled {
				t.clock.runWhileIdle(pollStep)
			}
			if t.clock.isBusy() {
				handlers++
			}
		})
		if settled || t.clock.realTime()-began >= timeout {
			return nil
		}
	}
	return fmt.Errorf("messages or timers are still due after %d rounds; do handlers trigger each other in a loop?", maxSettled)
}
