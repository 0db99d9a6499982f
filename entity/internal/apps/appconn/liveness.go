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

// A process that has just spent some time in one handler, and then delivered its result, may do so again. So for
// toleranceLasts, that time delays the first two verdicts, by at most maxTolerance.
const (
	maxTolerance   = 5 * time.Second
	toleranceLasts = 30 * time.Second
)

// liveness judges a process by its pongs and its results. One that completes work is alive, however busy.
// It does no I/O, and reads no clock.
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

	// These count ticks, so that a pause of the node itself does not count against the app.

	// tolerance is the longest silence that a result has ended lately, and toleranceAge the time since.
	tolerance    time.Duration
	toleranceAge time.Duration
	// unanswered is the time since the ping, or since any later result.
	unanswered time.Duration
	// silent is the time since the ping, or since any later line.
	silent time.Duration
}

// ping reports whether to send a ping now, which is if the previous one was answered and is older than interval.
func (l *liveness) ping(now time.Time, interval time.Duration, lastCall uint64) bool {
	if l.waiting || now.Sub(l.pinged) < interval {
		return false
	}
	l.waiting = true
	l.pinged = now
	l.lastCall = lastCall
	l.unanswered = 0
	l.silent = 0
	return true
}

func (l *liveness) pong() { l.waiting = false }

// hear records a line. result says whether it completes a call.
func (l *liveness) hear(result bool) {
	l.heard = true
	if !result || !l.waiting {
		return
	}
	l.unanswered = 0
	if l.silent > l.tolerance/2 {
		l.tolerance = min(max(l.tolerance, l.silent), maxTolerance)
		l.toleranceAge = 0
	}
}

// tick advances the time. A process that sends other lines is only busy, unless it has neither a pong nor
// a result for so long that it must have stopped reading.
func (l *liveness) tick(elapsed time.Duration) health {
	l.unanswered += elapsed
	l.silent += elapsed
	if l.toleranceAge += elapsed; l.toleranceAge > toleranceLasts {
		l.tolerance = 0
	}
	if l.heard {
		l.heard = false
		l.silent = 0
	}
	switch {
	case !l.waiting:
		return responsive
	case l.unanswered >= hungAfter:
		return hung
	case l.silent >= blockedAfter+l.tolerance:
		return blocked
	case l.silent >= stalledAfter+l.tolerance:
		return stalled
	}
	return responsive
}
