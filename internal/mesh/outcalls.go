package mesh

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// Meta is the metadata of a call or reply.
type Meta = wire.Meta

// Pair is one entry of the user's metadata.
type Pair = wire.Pair

// Takeover describes a takeover: why a keyed call goes to a node other than its owner, or in a
// reply, how that node served it.
type Takeover = wire.Takeover

// The values of Takeover. The first three are for calls, the others for replies.
const (
	ServedByOwner = wire.ServedByOwner
	ForFailover   = wire.ForFailover
	ForSpill      = wire.ForSpill

	ServedByReplica = wire.ServedByFallback
	Relayed         = wire.Relayed
	Spilled         = wire.Spilled
)

// Caller says for which caller a member relays a call. See wire.Caller.
type Caller = wire.Caller

// The bits of Caller.
const (
	Carried        = wire.CallerForwarded
	CallerRole     = wire.CallerRole
	CallerMember   = wire.CallerMember
	CallerVerified = wire.CallerVerified
)

// NoPartition in Meta.Partition means that a call has no key.
const NoPartition = wire.NoPartition

// Reply is a peer's answer. It belongs to the caller until Release, and Meta and Body are valid
// until then.
type Reply struct {
	Code uint64 // 0 is success
	Meta *Meta
	Body []byte

	conn    *Conn
	id      uint64
	end     uint64 // position just behind the call's frame in the outgoing stream
	due     int64  // the caller's deadline, since the endpoint's start; 0: none
	watch   Watch
	frame   []byte  // the header, and a small body
	body    []byte  // a longer one
	into    *[]byte // the caller's memory for the body; may be nil
	parts   *bodyAssembler
	stream  *Stream // the stream that the call opened, if any; it ends with the call
	sending *sender // of a stream or a request in parts
	head    wire.Header
	err     error
	done    chan struct{} // capacity 1: signalled once the reply is filled and out of the table
}

// keepFrame is the largest frame buffer that a pooled object keeps, in bytes.
const keepFrame = 4 << 10

// Release returns the reply for reuse. No part of it may be used afterwards.
func (r *Reply) Release() { r.conn.ep.putReply(r) }

// TakeBody hands the body over to the caller if that needs no copy. taken reports whether it did.
// Such a body stays valid after Release.
func (r *Reply) TakeBody() (body []byte, taken bool) {
	return r.Body, r.parts != nil || r.body != nil || r.into != nil
}

func (ep *Endpoint) getReply(c *Conn) *Reply {
	if r, ok := ep.replies.Get().(*Reply); ok {
		r.conn = c
		return r
	}
	return &Reply{conn: c, done: make(chan struct{}, 1)}
}

func (ep *Endpoint) putReply(r *Reply) {
	if cap(r.frame) > keepFrame {
		r.frame = nil
	}
	r.body, r.into = nil, nil
	unalias(&r.head)
	r.conn, r.Body, r.parts, r.stream, r.sending, r.err = nil, nil, nil, nil, nil, nil
	ep.replies.Put(r)
}

// unalias drops a header's references to other memory.
func unalias(h *wire.Header) {
	h.Method, h.Meta.Owner, h.Meta.Message, h.Meta.Key, h.Meta.CallerName = nil, nil, nil, nil, nil
	if cap(h.Meta.User) > keepPairs {
		h.Meta.User = nil
	}
	clear(h.Meta.User)
}

// keepPairs is the largest capacity for metadata pairs that a pooled object keeps.
const keepPairs = 16

// outCalls is the table of calls that wait for a reply. It is a ring of slots indexed by sequence
// number, so no hashing is needed. Sequence numbers only grow. A number whose slot an older call
// still holds is skipped, and the ring doubles when it is half full. The id of call n is 2n-1 on
// the side that dialled and 2n on the other. This tells the data frames of the two directions
// apart.
//
// Invariant: a call is in the table, or exactly one of reply, sweep, goaway, abandon and close has
// taken it out. Only that one finishes the call.
type outCalls struct {
	start time.Time // the zero point of due

	mu     sync.Mutex
	slots  []*Reply
	n      int
	last   uint64      // sequence number
	odd    uint64      // 1 on the side that dialled, else 0
	timer  *time.Timer // sweeps calls past their deadline; nil until needed
	sweep  int64       // when the timer fires, since start; 0: it doesn't
	due    int64       // at or before the earliest deadline of the waiting calls; 0: none has one
	sweepf func()
	probe  livenessProbe
	closed bool
}

const minSlots = 8

// sequence returns the sequence number of the call with that id.
func sequence(id uint64) uint64 { return (id + 1) / 2 }

// addLocked gives r an id and a slot. left is the time until r.due, if r has one. It saves a look
// at the clock.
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
	if r.due != 0 && (t.due == 0 || r.due < t.due) {
		t.due = r.due
	}
	if r.watch != Unwatched {
		now := r.due - int64(left)
		if r.due == 0 {
			now = int64(time.Since(t.start))
		}
		t.probe.addLocked(now)
	}
	t.rearmLocked()
}

// rearmLocked moves the next sweep forward if there is something to do before it.
func (t *outCalls) rearmLocked() {
	next := t.due
	if q := t.probe.next; q != 0 && (next == 0 || q < next) {
		next = q
	}
	if next != 0 && (t.sweep == 0 || next < t.sweep) {
		t.armLocked(next)
	}
}

func (t *outCalls) growLocked() {
	size := max(minSlots, 2*len(t.slots))
	for {
		slots := make([]*Reply, size)
		if place(slots, t.slots) {
			t.slots = slots
			return
		}
		size *= 2
	}
}

// place puts all calls of old into slots. It reports whether none collided.
func place(slots, old []*Reply) bool {
	mask := uint64(len(slots) - 1)
	for _, r := range old {
		if r == nil {
			continue
		}
		slot := &slots[sequence(r.id)&mask]
		if *slot != nil {
			return false
		}
		*slot = r
	}
	return true
}

// take removes the call of id and returns it, or nil if it is not in the table. known reports
// whether id was ever used: a reply to a call that was never made breaks the protocol.
func (t *outCalls) take(id uint64) (r *Reply, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot, known := t.slotLocked(id)
	if slot == nil {
		return nil, known
	}
	r = *slot
	*slot = nil
	t.n--
	t.probe.removeLocked(r.watch)
	return r, true
}

// stream returns the stream that the call of id opened, or nil.
func (t *outCalls) stream(id uint64) (s *Stream, known bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	slot, known := t.slotLocked(id)
	if slot == nil {
		return nil, known
	}
	return (*slot).stream, true
}

// slotLocked returns the slot that holds the call of id, or nil.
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

// issued returns the sequence number of the last call.
func (t *outCalls) issued() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

// releaseBuffers releases a ring that grew in a burst, if it is empty now.
func (t *outCalls) releaseBuffers() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.n == 0 {
		t.slots = nil
	}
}

// count returns the number of waiting calls.
func (t *outCalls) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.n
}

// takeIf removes and returns all calls that match.
func (t *outCalls) takeIf(match func(*Reply) bool) (taken []*Reply) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.takeIfLocked(match)
}

func (t *outCalls) takeIfLocked(match func(*Reply) bool) (taken []*Reply) {
	for i, r := range t.slots {
		if r != nil && match(r) {
			t.slots[i] = nil
			t.n--
			t.probe.removeLocked(r.watch)
			taken = append(taken, r)
		}
	}
	return taken
}

// armLocked sets the timer for a sweep at due.
func (t *outCalls) armLocked(due int64) {
	if t.closed {
		return
	}
	t.sweep = due
	wait := time.Duration(due) - time.Since(t.start)
	if t.timer == nil {
		t.timer = time.AfterFunc(wait, t.sweepf)
	} else {
		t.timer.Reset(wait)
	}
}

// expired removes and returns the calls whose deadline has passed. It also checks whether the peer
// is silent, and schedules the next sweep.
func (t *outCalls) expired() (late []*Reply, found verdict) {
	// Deadlines within one grain share a sweep.
	const grain = int64(time.Millisecond)
	t.mu.Lock()
	defer t.mu.Unlock()
	now := int64(time.Since(t.start))
	t.sweep = 0
	if t.due != 0 && t.due <= now {
		late = t.takeIfLocked(func(r *Reply) bool { return r.due != 0 && r.due <= now })
		t.due = 0
		for _, r := range t.slots {
			if r != nil && r.due != 0 && (t.due == 0 || r.due < t.due) {
				t.due = r.due
			}
		}
		if t.due != 0 {
			t.due = max(t.due, now+grain)
		}
	}
	found = t.probe.lookLocked(now, t.last)
	t.rearmLocked()
	return late, found
}

// closeAll removes and returns every call. No sweep follows.
func (t *outCalls) closeAll() []*Reply {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	if t.timer != nil {
		t.timer.Stop()
	}
	return t.takeIfLocked(func(*Reply) bool { return true })
}

// finish wakes the caller of a call that was taken out of the table.
func (r *Reply) finish(err error) {
	r.err = err
	if r.stream != nil {
		r.stream.finished(err)
	} else if r.sending != nil { // the peer takes no more of the request
		r.conn.stopSender(r.sending, ErrStreamEnded)
	}
	r.done <- struct{}{}
}

// parse reads the reply's frame and assembles its body. It runs on the caller's goroutine.
func (r *Reply) parse() error {
	body, err := wire.Parse(r.frame, &r.head)
	inParts := err == nil && r.head.Meta.Length > 0
	if inParts && (len(body) > 0 || r.head.Meta.Length != r.partsLength()) {
		err = ErrBodyLength
	}
	if err != nil {
		err = errors.Join(ErrProtocol, err)
		r.conn.protocolError(err)
		return &CallError{Err: err}
	}
	switch {
	case inParts:
		body = r.parts.join()
	case r.body != nil:
		body = r.body
	}
	if r.into != nil {
		if r.body == nil {
			*r.into = append((*r.into)[:0], body...)
		} else {
			*r.into = r.body
		}
		body = *r.into
	}
	r.Code, r.Meta, r.Body = r.head.Code, &r.head.Meta, body
	return nil
}

// partsLength returns the length, in bytes, of a body that arrived in parts before the reply.
func (r *Reply) partsLength() uint64 {
	if r.parts == nil {
		return 0
	}
	return uint64(r.parts.have)
}

// errDeadline is the error of a call whose deadline passed while it waited.
var errDeadline = context.DeadlineExceeded
