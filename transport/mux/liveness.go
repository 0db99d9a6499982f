package mux

import (
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/wire"
)

// Liveness configures the detection of unresponsive peers.
//
// A frozen process, a power failure or a black-holed route does not close a TCP connection. A peer
// that leaves calls unanswered is therefore pinged; its reader responds however slow its handlers
// are. Without a response, Peer stops handing out the connection until a frame arrives on it, and
// Yielding calls fail with ErrUnresponsive and an unknown outcome if Yield allows it.
type Liveness struct {
	// After is how long a peer may send nothing while probing calls are pending before it is
	// pinged. It is also the timeout of that ping. A distant or busy peer gets its Latency.Reply
	// instead, if that is longer. 0 disables detection.
	After time.Duration
	// Yield reports whether one Yielding call may be failed. It runs with a lock held and must not
	// block. If it is nil, no Yielding call is failed.
	Yield func() bool
}

// FailoverPolicy selects how a call reacts to an unresponsive peer.
type FailoverPolicy uint8

// The failover policies. A call with any policy but NoProbe is a probing call.
const (
	NoProbe         FailoverPolicy = iota // the call keeps waiting
	ProbeOnly                             // the peer is probed, but the call keeps waiting
	Yielding                              // the call is Abortable if Liveness.Yield allows it, and otherwise Reroutable
	Abortable                             // the call fails with ErrUnresponsive
	Reroutable                            // the call fails with ErrUnresponsive once the peer answers on another connection
	resumableStream                       // like Reroutable, after twice streamSilence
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
	timeouts     func() (after, lease int64) // Conn.timeouts; nil: detection is disabled
	after, lease int64                       // its results at the latest check
	minAfter     int64                       // Liveness.After
	lastRead     *atomic.Int64               // points to connActivity.lastRead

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

func (c *Conn) timeouts() (liveness, lease int64) {
	return int64(c.livenessTimeout()), int64(c.leaseLength())
}

// applyProbe sends a ping. If the ping has timed out, it marks the peer unresponsive, and fails
// calls with ErrUnresponsive according to their failover policy.
func (c *Conn) applyProbe(v probeAction) {
	switch v {
	case probePing:
		c.sendTimedPing()
	case probeTimedOut:
		c.MarkUnresponsive(c.LastActivity())
		c.abortForFailover()
	}
}

// abortIf cancels some outbound calls, and fails them with an unknown outcome.
func (c *Conn) abortIf(cause error, match func(*Reply) bool) {
	for _, r := range c.outCalls.takeIf(match) {
		c.cancel(r.id, cause)
		r.finish(&CallError{Err: cause})
	}
}

// abortForFailover fails those calls of an unresponsive connection that should continue elsewhere.
func (c *Conn) abortForFailover() {
	silence := time.Since(c.ep.start) - time.Duration(c.LastActivity())
	streamsAreStuck := silence >= 2*max(streamSilence*c.ep.cfg.Liveness.After, 2*c.livenessTimeout())
	isReroutable := func(r *Reply) bool {
		return r.failover == Reroutable || r.failover == Yielding || r.failover == resumableStream && streamsAreStuck
	}
	yield := c.ep.cfg.Liveness.Yield
	wantsReroute := false
	c.abortIf(ErrUnresponsive, func(r *Reply) bool {
		failsOver := r.failover == Abortable || r.failover == Yielding && yield != nil && yield()
		wantsReroute = wantsReroute || !failsOver && isReroutable(r)
		return failsOver
	})
	if wantsReroute && c.reroute() {
		c.abortIf(ErrUnresponsive, isReroutable)
	}
}

// noteProgress runs on the reader when part of a frame has arrived. A slow link delays pings behind its data, and must not
// count as cut: repeating that data through a relay would congest a second link. So both sides learn that bytes still flow.
func (c *Conn) noteProgress() {
	interval := c.ep.cfg.Liveness.After / 2
	now := time.Since(c.ep.start)
	if interval <= 0 || now-c.reader.signaledAt < interval {
		return
	}
	c.reader.signaledAt = now
	c.reader.lastRead = max(int64(now), c.reader.lastRead+1)
	c.activity.lastRead.Store(c.reader.lastRead)
	c.control(func(buf []byte) []byte { return wire.AppendWindow(buf, 0, 0) })
}

// LastActivity returns an opaque value that increases whenever frames arrive from the peer.
func (c *Conn) LastActivity() int64 { return c.activity.lastRead.Load() }

// MarkUnresponsive stops Peer from handing out the connection until a frame arrives on it; Call
// still works. It does nothing unless LastActivity still returns lastRead. Call it after a timeout:
// the next dial then shows whether the peer or only this connection is dead.
//
// It also marks the other connections to the same process that have been silent for the timeout.
// Otherwise each of them would lose a call to find out.
func (c *Conn) MarkUnresponsive(lastRead int64) {
	if c.LastActivity() != lastRead || c.activity.unresponsiveAt.Swap(lastRead+1) == lastRead+1 {
		return
	}
	c.ep.stats.add(peersUnresponsive, 1)
	silentSince := int64(time.Since(c.ep.start) - c.livenessTimeout())
	c.ep.mu.Lock()
	defer c.ep.mu.Unlock()
	for p := range c.ep.peers {
		other := p.conn.Load()
		if other == nil || other.peer.Name != c.peer.Name || other.peer.Boot != c.peer.Boot {
			continue
		}
		if last := other.LastActivity(); last <= silentSince {
			other.activity.unresponsiveAt.Store(last + 1)
		}
	}
}

// unresponsive reports whether the peer did not answer a probe, and nothing has arrived from it
// since.
func (c *Conn) unresponsive() bool {
	since := c.activity.unresponsiveAt.Load()
	return since != 0 && since == c.activity.lastRead.Load()+1
}

// retireIfUnresponsive sends a goaway on an unresponsive connection that a new one has replaced. A
// peer that recovers then sends its remaining replies and closes the connection.
func (c *Conn) retireIfUnresponsive() {
	if c.unresponsive() && !c.goaway.Load() {
		c.sendGoAway(connerr.ErrIdle)
	}
}
