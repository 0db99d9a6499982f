package simtime

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
)

// DefaultStall is the default limit of Watch: the real time for which virtual time may stand still.
const DefaultStall = time.Minute

// Stalled is the error for a run whose virtual time has stopped advancing.
type Stalled struct {
	For time.Duration // real time
	At  time.Duration // virtual time since the start

	mutex *contention // nil unless a goroutine of a bubble waits for a mutex
	// foreignWait is the file:line at which a goroutine of a bubble waits for a channel from outside. It may be empty.
	foreignWait string
}

func (s *Stalled) Error() string {
	if s.mutex != nil {
		return fmt.Sprintf("virtual time has stood still at %v, probably because %v", s.At, s.mutex)
	}
	if s.foreignWait != "" {
		return fmt.Sprintf("virtual time has stood still at %v, because %s waits for a channel, a timer or a context from outside the simulation\n"+
			"Create that inside sim.Test. If a library has one global goroutine, use the library once before sim.Test, so that it starts outside.",
			s.At, s.foreignWait)
	}
	return fmt.Sprintf("virtual time has stood still at %v for %v: some goroutine waits for what a bubble does not know, "+
		"such as a real socket, or a mutex held over a wait", s.At, s.For.Round(time.Second))
}

// Watchdog monitors a run from outside the bubble.
//
// Invariant: at is the latest virtual time that the run has reported. stalled is called at most
// once.
type Watchdog struct {
	limit   time.Duration
	stalled func(err error, stacks []byte)
	at      atomic.Int64
	end     chan struct{}
	done    sync.WaitGroup
}

// Watch starts a watchdog. Call it outside the bubble. The watchdog calls stalled from its own
// goroutine if virtual time does not advance for limit of real time. Zero means DefaultStall.
// stalled gets a *Stalled and the stacks of all goroutines. If it is nil, the watchdog panics.
func Watch(limit time.Duration, stalled func(err error, stacks []byte)) *Watchdog {
	if stalled == nil {
		stalled = func(err error, stacks []byte) { panic(fmt.Sprintf("%v\n\n%s\n%[1]v", err, stacks)) }
	}
	if limit <= 0 {
		limit = DefaultStall
	}
	w := &Watchdog{limit: limit, stalled: stalled, end: make(chan struct{})}
	if Virtual { // Otherwise there is no real time to measure, and the host has the watchdog.
		w.done.Go(w.monitor)
	}
	return w
}

// At returns the latest virtual time that the run has reported, counted from its start. It may be
// called from anywhere.
func (w *Watchdog) At() time.Duration { return time.Duration(w.at.Load()) }

// Stop stops the watchdog. Call it outside the bubble.
func (w *Watchdog) Stop() {
	close(w.end)
	w.done.Wait()
}

func (w *Watchdog) monitor() {
	const checks = 20 // checks per limit
	ticker := time.NewTicker(max(w.limit/checks, time.Millisecond))
	defer ticker.Stop()
	last := int64(-1)
	since := time.Now()
	for {
		select {
		case <-w.end:
			return
		case <-ticker.C:
		}
		if at := w.at.Load(); at != last {
			last, since = at, time.Now()
			continue
		}
		if took := time.Since(since); took >= w.limit {
			stacks := allStacks()
			all := parseStacks(string(stacks))
			w.stalled(&Stalled{For: took, At: w.At(), mutex: findContention(all), foreignWait: findForeignWait(all)}, stacks)
			return
		}
	}
}

// The run reports its time to the watchdog every minPulsePeriod of virtual time, but at most
// pulsesPerDoubling times while that time doubles. So a run that skips days does not spend its real time on pulses.
const (
	minPulsePeriod    = 50 * time.Millisecond
	pulsesPerDoubling = 10_000
)

// Pulse reports the run's virtual time to the watchdog until stop is called. Call it inside the
// bubble.
func (w *Watchdog) Pulse() (stop func()) {
	start := time.Now()
	ctx, cancel := context.WithCancel(context.Background())
	var pulsing sync.WaitGroup
	pulsing.Go(func() {
		for pause.Sleep(ctx, max(minPulsePeriod, w.At()/pulsesPerDoubling)) {
			w.at.Store(int64(time.Since(start)))
		}
	})
	return func() {
		cancel()
		pulsing.Wait()
	}
}
