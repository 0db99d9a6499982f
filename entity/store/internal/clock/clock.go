// Package clock keeps store time independent of jumps of a database server's clock. It does no I/O.
package clock

import "time"

const (
	// ConfirmInterval is how often some node confirms store time.
	ConfirmInterval = 500 * time.Millisecond
	// Window is how long a confirmation lasts. It is also in postgres/routines. A jump of the server's clock
	// within it cannot be told from the passing of time.
	Window = 1500 * time.Millisecond
	// slack and 1/driftRatio of the elapsed time are how far the server's clock may differ from a node's
	// monotonic clock without having jumped.
	slack      = 100 * time.Millisecond
	driftRatio = 1000
	// resolution allows for a server that rounds its time down to milliseconds.
	resolution = 2 * time.Millisecond
)

// Row is the stored state of the clock, with the server's time when it was read. Times are Unix microseconds.
type Row struct {
	Server, Correction, Confirmed int64
	Resumed                       bool
}

// Now returns store time at the instant of the read.
func (r *Row) Now() int64 { return r.Server + r.Correction }

// Advance moves store time to t if that is later, and confirms it.
func (r *Row) Advance(t time.Time) {
	now := max(r.Now(), t.UnixMicro())
	r.Correction = now - r.Server
	r.Confirmed = now
	r.Resumed = false
}

// Reading is a Row that the server has read between two instants of the node's monotonic clock.
type Reading struct {
	Row
	ID             uint64 // of the store
	Sent, Received time.Time
	// Anchor is the earliest instant at which store time is known to have reached Now. See SetAnchor.
	Anchor time.Time
}

// SetAnchor sets Anchor to Received, or to an earlier instant that follows from the previous reading, which may be nil. So a slow
// reply does not make store time lag, which would shorten the delays that begin meanwhile.
func (r *Reading) SetAnchor(previous *Reading) {
	r.Anchor = r.Received
	if previous == nil || previous.ID != r.ID {
		return
	}
	elapsed := time.Duration(r.Now()-previous.Now()) * time.Microsecond
	reached := previous.Anchor.Add(elapsed + elapsed/driftRatio)
	if reached.After(r.Sent.Add(-resolution)) && reached.Before(r.Received) {
		r.Anchor = reached
	}
}

// Reconcile returns the row as it should be. previous is the node's last reading, or nil. It is pure.
//
// Store time never falls behind the confirmed time, so a node whose own clock was suspended cannot set it back.
func Reconcile(previous *Reading, r Reading) Row {
	next, now := r.Row, r.Now()
	plausible := now >= r.Confirmed && now <= r.Confirmed+Window.Microseconds()
	if previous == nil || previous.ID != r.ID {
		if !plausible { // no node has been running, or the clock has just jumped
			now = r.Confirmed
			next.Resumed = true
		}
	} else {
		least, most := r.Sent.Sub(previous.Received), r.Received.Sub(previous.Sent) // the time between the readings
		margin := slack + most/driftRatio
		expected := previous.Now() + least.Microseconds()
		jumpedBack := now < expected-margin.Microseconds() || now < r.Confirmed
		jumpedForward := !plausible && now > previous.Now()+(most+margin).Microseconds()
		if jumpedBack || jumpedForward {
			now = max(expected, r.Confirmed)
		}
		next.Resumed = r.Resumed && previous.Resumed
	}
	if now != r.Now() || next.Resumed != r.Resumed || now-r.Confirmed >= (ConfirmInterval-slack).Microseconds() {
		next.Correction = now - r.Server
		next.Confirmed = now
	}
	return next
}
