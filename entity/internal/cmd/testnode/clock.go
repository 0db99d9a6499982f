package testnode

import (
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
)

// clock controls virtual time. That advances only while all goroutines of the node wait for each other or for timers.
// So hold stops it by waiting for something real, and moves it by sleeping.
//
// Invariant: time advances only within a turn, and a turn begins only once the node has nothing left to compute.
type clock struct {
	outside *outside
	turns   chan func()

	// busy counts the answers that the test's process owes: the results of handlers and steps, and pongs.
	busy atomic.Int64
	// becameBusy interrupts runWhileIdle.
	becameBusy chan struct{}
	// elapsed is the time.Duration that the test's process has reported.
	elapsed atomic.Int64
	// changed is closed and replaced when busy falls or elapsed grows.
	changed atomic.Pointer[chan struct{}]
}

func newClock(o *outside) *clock {
	c := &clock{outside: o, turns: make(chan func()), becameBusy: make(chan struct{}, 1)}
	c.changed.Store(new(make(chan struct{})))
	return c
}

// hold runs the turns, and never returns.
func (c *clock) hold() {
	for {
		synctest.Wait()
		select {
		case turn := <-c.turns:
			turn()
		case done := <-c.outside.finished:
			close(done)
		}
	}
}

// inTurn calls f while the node is at rest. Time passes if f sleeps.
func (c *clock) inTurn(f func()) {
	done := make(chan struct{})
	c.turns <- func() {
		f()
		synctest.Wait()
		close(done)
	}
	<-done
}

// pass lets time pass, because it has passed for the test's process.
func (c *clock) pass(d time.Duration) {
	c.inTurn(func() { time.Sleep(d) })
	c.elapsed.Add(int64(d))
	c.notify()
}

// realTime returns the time that has passed for the test's process, without its pauses.
func (c *clock) realTime() time.Duration { return time.Duration(c.elapsed.Load()) }

// runWhileIdle lets up to d pass at once, and stops at the moment at which a handler starts. Call it in a turn.
func (c *clock) runWhileIdle(d time.Duration) {
	for end := time.After(d); !c.isBusy(); {
		select {
		case <-c.becameBusy:
		case <-end:
			return
		}
	}
}

func (c *clock) isBusy() bool { return c.busy.Load() > 0 }

// beginWork keeps time from being skipped until endWork.
func (c *clock) beginWork() {
	c.busy.Add(1)
	pause.Wake(c.becameBusy)
}

func (c *clock) endWork() {
	c.busy.Add(-1)
	c.notify()
}

// nextChange returns a channel that is closed once work has ended, or real time has passed.
func (c *clock) nextChange() <-chan struct{} { return *c.changed.Load() }

func (c *clock) notify() { close(*c.changed.Swap(new(make(chan struct{})))) }
