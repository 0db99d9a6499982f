package mesh

import (
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// Liveness says when a peer counts as silent, and what then happens to the calls that wait for it.
//
// A frozen process, a machine without power or a path that drops everything breaks no connection.
// So a peer that leaves calls unanswered is sent a ping. Its reader answers that however long its
// handlers take. If no answer comes, the connection accepts no new calls until something arrives
// from the peer again. Calls with Request.Watch Yielding then end with ErrSilent and an unknown
// outcome, if Yield allows it.
type Liveness struct {
	// After is how long a peer may send nothing while watched calls wait for it, before it is
	// probed. It is also how long the answer to the probe may take. 0: no call is watched.
	After time.Duration
	// Yield is called for each call that would end, and reports whether it may. It runs with a lock
	// held and must not wait. If it is nil, no call ends.
	Yield func() bool
}

// Watch says whether a call should notice that its peer is silent.
type Watch uint8

// The values of Watch.
const (
	Unwatched Watch = iota
	Watched         // the peer is probed, but the call itself continues to wait
	Yielding        // the call ends with ErrSilent, if Silence.Yield allows it
)

// maxPatience bounds how long a peer that answers probes may be silent before it is probed again
// about the same calls. It is a multiple of Silence.After.
const maxPatience = 256

// livenessProbe detects that a connection's peer is silent. For a call that is answered in time, it
// costs only a counter. All calls share one timer, the one that sweeps calls past their deadline.
// It checks the peer again only while calls wait.
//
// Invariant: while watched calls wait, next is not 0, and the table's timer fires at next or
// earlier. Times are since the endpoint's start.
type livenessProbe struct {
	after int64         // Silence.After
	heard *atomic.Int64 // when bytes last arrived; grows with every read

	calls    int   // watched calls that wait
	from     int64 // when the first of these was sent; the peer had nothing to answer before
	next     int64 // time of the next check; 0: none
	asked    bool  // the peer was probed when heard was equal to mark
	mark     int64
	patience int64  // how long the peer may be silent before it is probed
	last     uint64 // the table's last sequence number at the time of the probe
}

// verdict is the result of a check of the peer.
type verdict uint8

const (
	nothing verdict = iota
	askPeer         // the peer has to be probed
	noLife          // the peer did not answer the probe
)

// addLocked counts a watched call that is sent at now, and schedules a check of the peer.
func (q *livenessProbe) addLocked(now int64) {
	if q.calls == 0 {
		q.from = now
	}
	q.calls++
	// Patience that the peer earned with older calls does not apply to this one.
	if q.next == 0 || q.patience != q.after {
		q.patience = q.after
		if at := now + q.after; q.next == 0 || at < q.next {
			q.next = at
		}
	}
}

// removeLocked stops counting a call.
func (q *livenessProbe) removeLocked(w Watch) {
	if w != Unwatched {
		q.calls--
	}
}

// lookLocked checks the peer if it is time to do so. last is the sequence number of the latest
// call.
func (q *livenessProbe) lookLocked(now int64, last uint64) verdict {
	switch {
	case q.next == 0 || now < q.next:
		return nothing
	case q.calls == 0:
		q.next, q.asked = 0, false
		return nothing
	}
	heard, late := q.heard.Load(), now-q.next > q.after/4
	if q.asked && heard == q.mark {
		q.next = now + q.after
		if late { // this process was stopped itself, and may not have read what has arrived
			return nothing
		}
		return noLife
	}
	q.asked = false
	if at := max(heard, q.from) + q.patience; at > now {
		q.next = at
		return nothing
	}
	if q.last == last { // the peer answered the last probe, and handlers may take long
		q.patience = min(2*q.patience, maxPatience*q.after)
	}
	q.asked, q.mark, q.last, q.next = true, heard, last, now+q.after
	return askPeer
}

// actOn acts on the result of a check.
func (c *Conn) actOn(v verdict) {
	switch v {
	case askPeer:
		c.control(func(buf []byte) []byte { return wire.AppendPing(buf, 0) })
	case noLife:
		c.MarkUnresponsive(c.LastActivity())
		yield := c.ep.cfg.Liveness.Yield
		if yield == nil {
			return
		}
		for _, r := range c.outCalls.takeIf(func(r *Reply) bool { return r.watch == Yielding && yield() }) {
			c.cancel(r.id, ErrSilent)
			r.finish(&CallError{Err: ErrSilent})
		}
	}
}

// LastActivity returns a number that grows whenever something arrives from the peer.
func (c *Conn) LastActivity() int64 { return c.life.heardAt.Load() }

// MarkUnresponsive makes the connection accept no new calls until something arrives from the peer.
// It does nothing if something has arrived since Heard returned heard. Use it after waiting for the
// peer in vain. The next dial then shows whether the peer is silent or only this connection.
func (c *Conn) MarkUnresponsive(heard int64) {
	if c.LastActivity() == heard && c.life.silent.Swap(heard+1) != heard+1 {
		c.ep.stats.add(PeersSilent, 1)
	}
}

// unresponsive reports whether the peer did not answer a probe, and nothing has arrived from it
// since.
func (c *Conn) unresponsive() bool {
	since := c.life.silent.Load()
	return since != 0 && since == c.life.heardAt.Load()+1
}

// replace says goodbye on a silent connection that a new one has replaced. If the peer still
// receives the goaway, it closes the connection once it has nothing left to answer.
func (c *Conn) replace() {
	if c.unresponsive() && !c.goaway.Load() {
		c.sendGoAway(ErrIdle)
	}
}
