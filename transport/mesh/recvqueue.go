package mesh

import (
	"encoding/binary"
	"sync"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// recvQueue is the receiving half of a stream. It holds messages that have arrived and are not yet
// received. It swaps two buffers: the connection's reader fills one while the receiving goroutine
// empties the other.
//
// Invariant: window is the sum of left, takenCost and the cost of the parts in both buffers. So it
// bounds the memory. window is at least the pool's floor. The pool lends the excess until over is
// set.
type recvQueue struct {
	conn *Conn
	out  *sender       // the sending half, which knows the stream's id
	wake chan struct{} // signalled when there is something to take, or at the end; capacity 1

	mu     sync.Mutex
	window int64  // bytes; changed only by the receiving goroutine, which may read it without mu
	over   bool   // nothing more is granted
	fresh  []byte // parts: 4 bytes of length and whether more follow, then bytes
	left   int64  // what the peer may still send, in bytes
	kept   []byte // whole, while the receiver waits on wake
	waits  bool   // the receiver waits on wake
	used   bool   // data has arrived since the last rest
	ended  bool   // nothing more arrives
	err    error  // why nothing more is received

	// Used only by the receiving goroutine.
	taking    []byte // the unread part of the buffer that was swapped out
	spare     []byte // that buffer as a whole
	takenCost int64  // received, but not granted again yet
	whole     []byte // a message assembled from parts
	midway    bool   // whole contains only the beginning of a message
}

func (q *recvQueue) init(c *Conn, out *sender) {
	q.conn, q.out, q.wake = c, out, make(chan struct{}, 1)
	q.window, q.left = c.pool.floor, c.pool.floor
}

// widen borrows from the pool to enlarge the window of a stream that is about to begin. It returns
// the credit to grant, in bytes.
func (q *recvQueue) widen() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.over {
		return 0
	}
	more := q.conn.pool.lend(q.window)
	q.window += more
	q.left += more
	return more
}

// appendWindow appends the frame that grants what widen has borrowed. If that is 0, it appends
// nothing.
func (q *recvQueue) appendWindow(dst []byte, id uint64) []byte {
	credit := q.widen()
	if credit == 0 {
		return dst
	}
	dst, at := wire.Begin(dst)
	return wire.End(wire.AppendWindow(dst, id, uint64(credit)), at)
}

// settleLocked returns to the pool what it has lent. Nothing more is granted afterwards.
func (q *recvQueue) settleLocked() {
	if !q.over {
		q.over = true
		q.conn.pool.giveBack(q.window - q.conn.pool.floor)
	}
}

const partHead = 4

// put adds a part that the connection's reader received. An error ends the connection.
func (q *recvQueue) put(part []byte, more bool) error {
	cost := int64(len(part) + frameCost)
	q.mu.Lock()
	if q.ended || q.err != nil {
		q.mu.Unlock()
		return nil
	}
	if q.left -= cost; q.left < 0 {
		q.mu.Unlock()
		return ErrWindowOverflow
	}
	head := uint32(len(part)) << 1
	if more {
		head |= 1
	}
	q.used = true
	q.fresh = append(binary.LittleEndian.AppendUint32(q.fresh, head), part...)
	wake := q.waits
	q.waits = false
	q.mu.Unlock()
	if wake {
		q.poke()
	}
	return nil
}

func (q *recvQueue) poke() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// end says that nothing more follows what has already arrived. On the caller's side this ends the
// stream, and settle is true: the unread data then no longer counts against the pool.
func (q *recvQueue) end(settle bool) {
	q.mu.Lock()
	q.ended = true
	if settle {
		q.settleLocked()
	}
	q.mu.Unlock()
	q.poke()
}

// fail makes next return err and drops what was not received. Only the first reason counts.
func (q *recvQueue) fail(err error) {
	q.mu.Lock()
	if q.err == nil {
		q.err = err
	}
	q.fresh = nil
	q.settleLocked()
	q.mu.Unlock()
	q.poke()
}

// next returns the next message, which is valid until the following call. most is the largest size
// allowed, in bytes. state says what there is if it is not a message.
func (q *recvQueue) next(most int) (msg []byte, state recvState, err error) {
	if !q.midway {
		q.whole = q.whole[:0]
	}
	for {
		part, more, ok := q.part()
		if !ok {
			state, err := q.swap()
			if state != recvReady {
				return nil, state, err
			}
			continue
		}
		if len(q.whole)+len(part) > most {
			q.drop()
			return nil, recvFailed, ErrBodyTooLarge
		}
		if !more && !q.midway {
			return part, recvReady, nil
		}
		q.whole = append(q.whole, part...)
		q.midway = more
		if !more {
			msg = q.whole
			if cap(q.whole) > wholeKept {
				q.whole = nil
			}
			return msg, recvReady, nil
		}
	}
}

// drop discards the rest of the buffer that was swapped out.
func (q *recvQueue) drop() {
	for ok := true; ok; {
		_, _, ok = q.part()
	}
}

// Buffers that a stream keeps, in bytes. wholeKept is the largest one for assembling parts that is
// kept between messages. keepStream is the largest one of any kind that is kept while no data
// arrives.
const (
	wholeKept  = 256 << 10
	keepStream = 16 << 10
)

type recvState uint8

const (
	recvReady  recvState = iota
	recvEmpty            // wait on wake
	recvEnded            // nothing is left, and nothing more arrives
	recvFailed           // err says why
)

// part takes the next part from the buffer that was swapped out.
func (q *recvQueue) part() (part []byte, more, ok bool) {
	if len(q.taking) == 0 {
		return nil, false, false
	}
	head := binary.LittleEndian.Uint32(q.taking)
	n := int(head >> 1)
	part = q.taking[partHead : partHead+n]
	q.taking = q.taking[partHead+n:]
	if q.takenCost += int64(n + frameCost); q.takenCost >= q.window/2 {
		q.giveBack()
	}
	return part, head&1 != 0, true
}

// giveBack grants the peer new credit for what was received. The amount may be more or less than
// that, depending on the pool.
func (q *recvQueue) giveBack() {
	credit := q.takenCost
	q.takenCost = 0
	q.mu.Lock()
	if q.over || q.ended {
		q.mu.Unlock()
		return
	}
	change := q.conn.pool.adjust(q.window, credit)
	credit += change
	q.window += change
	q.left += credit
	q.mu.Unlock()
	q.conn.grant(q.out.id, credit, byFlusher)
}

// swap fetches what has arrived, once everything fetched before has been received.
func (q *recvQueue) swap() (recvState, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.err != nil:
		q.forgetLocked()
		return recvFailed, q.err
	case len(q.fresh) > 0:
		q.taking, q.fresh, q.spare = q.fresh, q.spare[:0], q.fresh
		if q.kept != nil {
			q.whole, q.kept = q.kept[:0], nil
		}
		return recvReady, nil
	case q.ended:
		q.forgetLocked()
		return recvEnded, nil
	}
	q.waits = true
	q.parkLocked()
	return recvEmpty, nil
}

// parkLocked moves the receiving goroutine's buffers to where rest can find them.
func (q *recvQueue) parkLocked() {
	q.taking = nil
	if !q.midway {
		q.kept, q.whole = q.whole, nil
	}
}

// releaseBuffers releases the large buffers of a stream that is empty and was already empty at the
// last call. It may stay empty for long.
func (q *recvQueue) releaseBuffers() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if used := q.used || len(q.fresh) > 0; used || !q.waits {
		q.used = false
		return
	}
	for _, buf := range []*[]byte{&q.fresh, &q.spare, &q.kept} {
		if cap(*buf) > keepStream {
			*buf = nil
		}
	}
}

// forgetLocked releases the buffers of a stream from which nothing more is received.
func (q *recvQueue) forgetLocked() {
	q.fresh, q.taking, q.spare, q.whole, q.kept = nil, nil, nil, nil, nil
}

// discard drops what has arrived and what may still arrive. Nobody receives from the stream any
// more.
func (q *recvQueue) discard() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.err == nil {
		q.err = ErrStreamEnded
	}
	q.forgetLocked()
	q.settleLocked()
}
