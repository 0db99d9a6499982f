package storeclient

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// This node's clock may run faster than the store's by 1/driftRatio.
	driftRatio = 1000
	// timeResolution allows for a store that rounds its time down.
	timeResolution = 2 * time.Millisecond
)

// timeEstimate derives store time from the times in responses, and from this node's monotonic clock.
//
// Invariant: a slow response does not set the estimate back by more than the drift. Otherwise a workflow's sleep that
// begins after that response would end early.
type timeEstimate struct {
	start   time.Time
	atStart atomic.Int64 // store time at start, in Unix nanoseconds

	mu       sync.Mutex
	observed time.Time // the latest response; zero before the first
}

// newTimeEstimate returns an estimate that is the local time until the first response.
func newTimeEstimate() *timeEstimate {
	e := &timeEstimate{start: time.Now()}
	e.atStart.Store(e.start.UnixNano())
	return e
}

func (e *timeEstimate) now() time.Time { return e.at(time.Now()) }

func (e *timeEstimate) at(t time.Time) time.Time {
	return time.Unix(0, e.atStart.Load()).Add(t.Sub(e.start))
}

// observe takes note of a store time that was read after sent. If the estimate is ahead of the reading by no more than
// the request took, the reading may just be stale. The estimate then stays, less the drift.
func (e *timeEstimate) observe(reading, sent time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	received := time.Now()
	previous := e.at(received).Add(-received.Sub(e.observed) / driftRatio)
	latestPossible := reading.Add(received.Sub(sent) + timeResolution)
	next := reading
	if !e.observed.IsZero() && previous.After(reading) && !previous.After(latestPossible) {
		next = previous
	}
	e.atStart.Store(next.Add(-received.Sub(e.start)).UnixNano())
	e.observed = received
}
