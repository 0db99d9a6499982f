package main

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/outbox"
)

// Event is a status line that the worker prints for the test.
type Event struct {
	What    string        `json:"what"`
	MS      float64       `json:"ms"` // since the start of the process
	Pending int           `json:"pending"`
	Holds   int           `json:"holds"`
	Found   int           `json:"found"` // pending calls that were recovered at the start
	Counts  outbox.Counts `json:"counts"`
}

// The kinds of events.
const (
	Recovered = "recovered" // the outbox is open and accepts calls
	Ready     = "ready"     // the node has joined
	Serving   = "serving"   // the node has executed its first call
	Opened    = "opened"    // all accounts are open
	Status    = "status"    // a periodic report
	Stopped   = "stopped"   // the node has left
)

func (w *bankWorker) emit(e Event) {
	s := w.box.Status()
	e.MS = float64(time.Since(w.began).Microseconds()) / 1000
	e.Pending, e.Holds, e.Counts, e.Found = s.Pending, s.Holds, s.Counts, w.box.Recovery().Pending
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.out.Encode(&e) // fails only if the test has exited
}

// reportStatus prints the status ten times a second, and an event for the first executed call.
func (w *bankWorker) reportStatus(ctx context.Context) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for i, serving := 0, false; ; i++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if !serving && w.box.Status().Counts.Executed > 0 {
			serving = true
			w.emit(Event{What: Serving})
		}
		if i%10 == 0 {
			w.emit(Event{What: Status})
		}
	}
}
