package appconn

import "time"

const (
	// A ping precedes a call if the last one is older than busyPing. So few calls are sent between the one that
	// blocks a process and its first unanswered ping, and all later ones are known not to have started.
	busyPing = 20 * time.Millisecond
	idlePing = time.Second
)

// health is the verdict on a process. Each value implies the consequences of those before it.
type health int

const (
	responsive health = iota
	stalled           // it gets no new calls
	blocked           // the calls that it has not started go elsewhere
	hung              // its steps fail; it is replaced, and disconnected once its other calls have timed out
)

// The silence after a ping at which each verdict applies.
const (
	stalledAfter = time.Second
	blockedAfter = 2 * time.Second
	hungAfter    = 10 * time.Second
)

// liveness judges a process by its pongs. It does no I/O, and reads no clock.
//
// Invariant: at most one ping is unanswered.
type liveness struct {
	// waiting means that the latest ping has no pong yet.
	waiting bool
	// pinged is when that ping was sent.
	pinged time.Time
	// lastCall is the highest id of a call that may precede that ping.
	lastCall uint64
	// heard means that a line has arrived since the previous tick.
	heard bool

	// These two count ticks, so that a pause of the node itself does not count against the app.

	// unanswered is the time since the ping.
	unanswered time.Duration
	// silent is the time since the ping, or since any later line.
	silent time.Duration
}

// ping reports whether to send a ping now, which is if the previous one was answered and is older than interval.
func (l *liveness) ping(now time.Time, interval time.Duration, lastCall uint64) bool {
	if l.waiting || now.Sub(l.pinged) < interval {
		return false
	}
	*l = liveness{waiting: true, pinged: now, lastCall: lastCall}
	return true
}

// tick advances the time. A process that sends other lines is only busy, unless its pong takes so long that it
// must have stopped reading.
func (l *liveness) tick(elapsed time.Duration) health {
	l.unanswered += elapsed
	l.silent += elapsed
	if l.heard {
		l.heard = false
		l.silent = 0
	}
	switch {
	case !l.waiting:
		return responsive
	case l.unanswered >= hungAfter:
		return hung
	case l.silent >= blockedAfter:
		return blocked
	case l.silent >= stalledAfter:
		return stalled
	}
	return responsive
}
