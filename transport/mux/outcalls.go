package mux

import (
	"sync"
	"time"
)

// outCalls is the table of pending outbound calls. It is a ring indexed by sequence number, so
// lookups need no hashing. Sequence numbers only increase. A number whose slot is still occupied is
// skipped, and the ring doubles when it is half full. Call n has ID 2n-1 on the dialling side and
// 2n on the accepting side, which keeps the data frames of the two directions apart.
//
// Invariant: a call is removed exactly once (by its reply, deadline, cancellation, a goaway or
// close), and only the goroutine that removed it completes it.
type outCalls struct {
	start   time.Time // of the endpoint; the table's times are in ns since then
	helloAt int64     // when the peer's hello was read; the times of leases count from it on the wire

	mu       sync.Mutex
	slots    []*Reply
	n        int
	streams  int         // among the n calls
	last     uint64      // latest sequence number
	odd      uint64      // 1 on the side that dialled, else 0
	timer    *time.Timer // sweeps calls past their deadline; nil until needed
	sweepAt  int64       // when the timer fires; 0: not armed
	earliest int64       // lower bound of the pending calls' deadlines; 0: none has one
	onSweep  func()
	probe    livenessProbe
	granted  int64 // the end of the lease that the peer holds
	closed   bool
}

const minSlots = 8

func sequence(id uint64) uint64 { return (id + 1) / 2 }

// addLocked assigns r an ID and a slot. left is the time until r's deadline, if any; it saves a
// clock read.
func (t *outCalls) addLocked(r *Reply, left time.Duration) {
	if 2*t.n >= len(t.slots) {
		t.growLocked()
	}
	mask := uint64(len(t.slots) - 1)
	n := t.last + 1
	for t.slots[n&mask] != nil {
		n++
	}
	t.last, r.id = n, 2*n-t.odd
	t.slots[n&mask] = r
	t.n++
	if r.stream != nil {
		t.streams++
	}
	if r.deadline != 0 && (t.earliest == 0 || r.deadline < t.earliest) {
		t.earliest = r.deadline
	}
	if r.failover != NoProbe {
		t.probe.addLocked(t.sentAt(r, left))
	}
	t.rearmLocked()
}

// sentAt returns when the call r is sent, in nanoseconds since the endpoint's start. The result may be slightly early.
// left is the time until the call's deadline, if it has one.
func (t *outCalls) sentAt(r *Reply, left time.Duration) int64 {
	if r.deadline == 0 {
		return int64(time.Since(t.start))
	}
	return r.deadline - int64(left)
}

// streamAccepted stops probing for a stream that the peer has accepted, unless it is resumable.
func (t *outCalls) streamAccepted(r *Reply, resumable bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if slot, _ := t.slotLocked(r.id); slot == nil || r.failover == NoProbe {
		return
	}
	t.probe.removeLocked(r.failover)
	r.failover = NoProbe
	if resumable {
		r.failover = resumableStream
		t.probe.streams++
	}
}

// rearmLocked sets the timer earlier if a deadline or a liveness check is due before it fires.
func (t *outCalls) rearmLocked() {
	next := t.earliest
	if q := t.probe.next; q != 0 && (next == 0 || q < next) {
		next = q
	}
	if next != 0 && (t.sweepAt == 0 || next < t.sweepAt) {
		t.armLocked(next)
	}
}

// growLocked doubles the ring. Calls in distinct slots stay in distinct slots.
func (t *outCalls) growLocked() {
	old := t.slots
	t.slots = make([]*Reply, max(minSlots, 2*len(old)))
	for _, r := range old {
		if r != nil {
			t.slots[sequence(r.id)&uint64(len(t.slots)-1)] = r
		}
	}
}

// take removes and returns call id, or nil if it is not pending. known reports whether id was ever
// issued: a reply to any other ID is a protocol violation.
func (t *outCalls) take(id uint64) (r *Reply, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot, known := t.slotLocked(id)
	if slot == nil {
		return nil, known
	}
	r = *slot
	*slot = nil
	t.uncountLocked(r)
	return r, true
}

func (t *outCalls) uncountLocked(r *Reply) {
	t.n--
	if r.stream != nil {
		t.streams--
	}
	t.probe.removeLocked(r.failover)
}

func (t *outCalls) stream(id uint64) (s *Stream, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot, known := t.slotLocked(id)
	if slot == nil {
		return nil, known
	}
	return (*slot).stream, true
}

func (t *outCalls) slotLocked(id uint64) (slot **Reply, known bool) {
	n := sequence(id)
	if id == 0 || n > t.last || id&1 != t.odd {
		return nil, false
	}
	if len(t.slots) == 0 {
		return nil, true
	}
	slot = &t.slots[n&uint64(len(t.slots)-1)]
	if *slot == nil || (*slot).id != id {
		return nil, true
	}
	return slot, true
}

func (t *outCalls) issued() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

func (t *outCalls) releaseBuffers() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.n == 0 {
		t.slots = nil
	}
}

func (t *outCalls) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.n
}

func (t *outCalls) takeIf(match func(*Reply) bool) (taken []*Reply) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.takeIfLocked(match)
}

func (t *outCalls) takeIfLocked(match func(*Reply) bool) (taken []*Reply) {
	for i, r := range t.slots {
		if r != nil && match(r) {
			t.slots[i] = nil
			t.uncountLocked(r)
			taken = append(taken, r)
		}
	}
	return taken
}

// armLocked sets the timer for a sweep at deadline, in ns since t.start, unless t is closed.
func (t *outCalls) armLocked(deadline int64) {
	if t.closed {
		return
	}
	t.sweepAt = deadline
	wait := time.Duration(deadline) - time.Since(t.start)
	if t.timer == nil {
		t.timer = time.AfterFunc(wait, t.onSweep)
	} else {
		t.timer.Reset(wait)
	}
}

// expired removes and returns the calls whose deadline has passed. It also runs the liveness check
// and schedules the next sweep.
func (t *outCalls) expired() (late []*Reply, found probeAction) {
	// Deadlines within one millisecond share a sweep.
	const grain = int64(time.Millisecond)
	t.mu.Lock()
	defer t.mu.Unlock()
	now := int64(time.Since(t.start))
	t.sweepAt = 0
	if t.earliest != 0 && t.earliest <= now {
		late = t.takeIfLocked(func(r *Reply) bool { return r.deadline != 0 && r.deadline <= now })
		t.earliest = 0
		for _, r := range t.slots {
			if r != nil && r.deadline != 0 && (t.earliest == 0 || r.deadline < t.earliest) {
				t.earliest = r.deadline
			}
		}
		if t.earliest != 0 {
			t.earliest = max(t.earliest, now+grain)
		}
	}
	found = t.probe.checkLocked(now, t.last)
	t.rearmLocked()
	return late, found
}

func (t *outCalls) closeAll() []*Reply {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	if t.timer != nil {
		t.timer.Stop()
	}
	return t.takeIfLocked(func(*Reply) bool { return true })
}

// receiver returns the stream or the reply body of an outbound call.
func (t *outCalls) receiver(id uint64, window int64) (*Stream, *bodyAssembler, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot, known := t.slotLocked(id)
	if slot == nil {
		return nil, nil, known
	}
	r := *slot
	if r.stream != nil {
		return r.stream, nil, true
	}
	if r.parts == nil {
		r.parts = &bodyAssembler{flow: inflow{window: window, credit: window}}
	}
	return nil, r.parts, true
}
