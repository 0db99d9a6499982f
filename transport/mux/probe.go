package mux

import (
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
)

// maxProbeBackoff caps the interval between probes of a peer that answers pings but not its pending
// calls, as a multiple of the timeout.
const maxProbeBackoff = 256

// streamSilence is how long a peer may be silent before it is pinged for resumable streams alone, as a multiple of
// Liveness.After. An idle stream is normal, unlike an unanswered call.
const streamSilence = 20

// measureInterval is how often a connection that carries probing calls may measure its round trip.
const measureInterval = time.Second

// livenessProbe detects an unresponsive peer. A call that is answered in time costs it only a
// counter update. It shares the deadline timer of outCalls, and checks only while probing calls are
// pending.
//
// Invariant: while probing calls are pending, next is not 0, and the timer fires at next or
// earlier. Times are in ns since the endpoint's start.
type livenessProbe struct {
	timeouts     func() (after, lease int64) // liveness.timeouts; nil: detection is disabled
	after, lease int64                       // its results at the latest check
	minAfter     int64                       // Liveness.After
	lastRead     *atomic.Int64               // points to liveness.lastRead

	calls     int   // pending probing calls
	streams   int   // open resumable streams, which keep the checks going like calls
	from      int64 // when calls last became non-zero; earlier silence does not count
	next      int64 // time of the next check; 0: none
	pinged    bool  // a ping is outstanding; mark is lastRead at the time it was sent
	mark      int64
	pingedAt  int64  // time of the latest ping, for either purpose
	threshold int64  // current silence threshold, with backoff
	last      uint64 // the table's last sequence number at the time of the probe
}

// probeAction is the result of a liveness check.
type probeAction uint8

const (
	probeNone     probeAction = iota
	probePing                 // send a ping, to check the peer or to measure the round trip
	probeTimedOut             // the ping timed out
)

// addLocked counts a probing call that is sent at now, and schedules a check of the peer.
func (q *livenessProbe) addLocked(now int64) {
	if q.calls == 0 {
		q.from = now
	}
	q.calls++
	if q.next == 0 {
		q.after, q.lease = q.timeouts()
	}
	// A new call resets the backoff.
	if q.next == 0 || q.threshold != q.after {
		q.threshold = q.after
		if at := now + q.after; q.next == 0 || at < q.next {
			q.next = at
		}
	}
}

func (q *livenessProbe) removeLocked(w FailoverPolicy) {
	if w == resumableStream {
		q.streams--
	} else if w != NoProbe {
		q.calls--
	}
}

// checkLocked runs the liveness check if it is due. last is the sequence number of the latest call.
func (q *livenessProbe) checkLocked(now int64, last uint64) probeAction {
	switch {
	case q.next == 0 || now < q.next:
		return probeNone
	case q.calls == 0 && q.streams == 0:
		q.next, q.pinged = 0, false
		return q.measureIfDue(now, last)
	}
	q.refreshTimeout()
	lastRead := q.lastRead.Load()
	late := now-q.next > q.after/4
	if q.pinged && lastRead == q.mark {
		if due := q.pingedAt + q.after; due > now { // the timeout has grown
			q.next = due
			return probeNone
		}
		q.next = now + q.after
		if late { // this process was paused, and may not have read the response yet
			return probeNone
		}
		return probeTimedOut
	}
	q.pinged = false
	if q.calls == 0 {
		q.threshold = max(streamSilence*q.minAfter, q.after)
	}
	if at := max(lastRead, q.from) + q.threshold; at > now {
		q.next = at
		return q.measureIfDue(now, last)
	}
	if q.last == last { // the peer is alive and its handlers are slow, so back off
		q.threshold = backoff.Delay(1, q.threshold, maxProbeBackoff*q.after)
	}
	q.pinged = true
	q.mark = lastRead
	q.last = last
	q.pingedAt = now
	q.next = now + q.after
	return probePing
}

// refreshTimeout adopts the current timeout, and keeps the factor of the backoff.
func (q *livenessProbe) refreshTimeout() {
	backoff := q.threshold / q.after
	q.after, q.lease = q.timeouts()
	q.threshold = backoff * q.after
}

// measureIfDue asks for a ping of a responsive peer, so that the timeout follows its latency in both directions.
func (q *livenessProbe) measureIfDue(now int64, last uint64) probeAction {
	if last == q.last || now-q.pingedAt < int64(measureInterval) || q.canSkipMeasurement() {
		return probeNone
	}
	q.last = last
	q.pingedAt = now
	return probePing
}

// canSkipMeasurement reports whether a measurement would change nothing: the timeouts are at their minimums, and the
// latest calls were answered well within those. In a large cluster, most connections carry less than a call per second, and
// a ping for each call would double their packets.
func (q *livenessProbe) canSkipMeasurement() bool {
	const margin = 4
	isAtMinimum := q.after == q.minAfter && q.lease == int64(minLease)
	callsTook := q.lastRead.Load() - q.from // at most
	return isAtMinimum && margin*callsTook < min(q.after, q.lease)
}
