package mux

import (
	"sync"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/internal/parts"
	"github.com/meshnode/meshnode/transport/wire"
)

// recvQueue is the receiving half of a stream: it buffers messages until Recv returns them. It is
// double-buffered: the connection's reader fills one buffer while Recv drains the other.
//
// Invariant: window is the sum of credit, consumed and the cost of the parts in both buffers, so it
// bounds memory. window is at least the pool's floor; the excess is borrowed from the pool until
// released is set.
type recvQueue struct {
	conn *Conn
	out  *sender       // the sending half, which knows the stream's id
	wake chan struct{} // capacity 1; signalled on data, EOF or failure

	mu       sync.Mutex
	window   int64  // bytes; changed only by the receiving goroutine, which may read it without mu
	released bool   // the window was returned to the pool; no more credit is granted
	filling  []byte // received parts, encoded by parts.Append
	credit   int64  // the peer's remaining credit, in bytes
	parked   []byte // holds message while the receiver is blocked
	blocked  bool   // the receiver is blocked on wake
	used     bool   // data has arrived since the last releaseBuffers
	eof      bool   // the peer has sent its last message
	err      error  // once set, next fails with it

	// Used only by the receiving goroutine.
	draining []byte // the unread part of the buffer that was swapped out
	spare    []byte // that buffer as a whole
	consumed int64  // bytes read but not yet granted back
	message  []byte // a message assembled from parts
	partial  bool   // message is incomplete
}

func (q *recvQueue) init(c *Conn, out *sender) {
	q.conn = c
	q.out = out
	q.wake = make(chan struct{}, 1)
	q.window = c.pool.floor
	q.credit = c.pool.floor
}

// widen enlarges the window of a new stream from the pool. It returns the credit to grant, in
// bytes.
func (q *recvQueue) widen() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.released {
		return 0
	}
	more := q.conn.pool.lend(q.window)
	q.window += more
	q.credit += more
	return more
}

// appendWindow calls widen and appends a window frame for the new credit, if there is any.
func (q *recvQueue) appendWindow(dst []byte, id uint64) []byte {
	credit := q.widen()
	if credit == 0 {
		return dst
	}
	dst, at := wire.Begin(dst)
	return wire.End(wire.AppendWindow(dst, id, uint64(credit)), at)
}

// releaseWindowLocked returns the borrowed window to the pool. No credit is granted afterwards.
func (q *recvQueue) releaseWindowLocked() {
	if !q.released {
		q.released = true
		q.conn.pool.release(q.window - q.conn.pool.floor)
	}
}

// put adds a received part, or drops it after EOF or a failure. An error is a protocol violation.
func (q *recvQueue) put(part []byte, more bool) error {
	cost := int64(len(part) + frameCost)
	q.mu.Lock()
	if q.eof || q.err != nil {
		q.mu.Unlock()
		return nil
	}
	if q.credit -= cost; q.credit < 0 {
		q.mu.Unlock()
		return connerr.ErrWindowOverflow
	}
	q.used = true
	q.filling = parts.Append(q.filling, part, more)
	wake := q.blocked
	q.blocked = false
	q.mu.Unlock()
	if wake {
		pause.Wake(q.wake)
	}
	return nil
}

// setEOF marks the end of the peer's messages. release is true on the caller's side, where this
// completes the stream: unread data then no longer counts against the pool.
func (q *recvQueue) setEOF(release bool) {
	q.mu.Lock()
	q.eof = true
	if release {
		q.releaseWindowLocked()
	}
	q.mu.Unlock()
	pause.Wake(q.wake)
}

// fail drops the parts not yet swapped out. After the others, next returns the first err given.
func (q *recvQueue) fail(err error) {
	q.mu.Lock()
	if q.err == nil {
		q.err = err
	}
	q.filling = nil
	q.releaseWindowLocked()
	q.mu.Unlock()
	pause.Wake(q.wake)
}

// next returns the next message without blocking. The message is valid until the following call,
// and only if state is recvReady. limit is the maximum message size, in bytes.
func (q *recvQueue) next(limit int) (msg []byte, state recvState, err error) {
	if !q.partial {
		q.message = q.message[:0]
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
		if len(q.message)+len(part) > limit {
			q.drop()
			return nil, recvFailed, ErrBodyTooLarge
		}
		if !more && !q.partial {
			return part, recvReady, nil
		}
		q.message = append(q.message, part...)
		q.partial = more
		if !more {
			msg = q.message
			if cap(q.message) > maxMessageBuffer {
				q.message = nil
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

// Limits of the buffers that a stream retains, in bytes: the reassembly buffer between messages,
// and any buffer while the stream is idle.
const (
	maxMessageBuffer = parts.MaxRetained
	maxIdleBuffer    = 16 << 10
)

type recvState uint8

const (
	recvReady  recvState = iota
	recvEmpty            // wait on wake
	recvEnded            // EOF
	recvFailed           // see the error
)

func (q *recvQueue) part() (part []byte, more, ok bool) {
	if len(q.draining) == 0 {
		return nil, false, false
	}
	part, more, q.draining = parts.Cut(q.draining)
	if q.consumed += int64(len(part) + frameCost); q.consumed >= q.window/2 {
		q.replenish()
	}
	return part, more, true
}

// replenish grants the peer credit for the consumed bytes. The pool may grow or shrink the window
// at the same time.
func (q *recvQueue) replenish() {
	credit := q.consumed
	q.consumed = 0
	q.mu.Lock()
	if q.released || q.eof {
		q.mu.Unlock()
		return
	}
	change := q.conn.pool.adjust(q.window, credit)
	credit += change
	q.window += change
	q.credit += credit
	q.mu.Unlock()
	q.conn.out.grant(q.out.id, credit, byFlusher)
}

// swap swaps the buffers. The receiver calls it after it has drained its own.
func (q *recvQueue) swap() (recvState, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.err != nil:
		q.freeLocked()
		return recvFailed, q.err
	case len(q.filling) > 0:
		q.draining, q.filling, q.spare = q.filling, q.spare[:0], q.filling
		if q.parked != nil {
			q.message = q.parked[:0]
			q.parked = nil
		}
		return recvReady, nil
	case q.eof:
		q.freeLocked()
		return recvEnded, nil
	}
	q.blocked = true
	q.parkLocked()
	return recvEmpty, nil
}

// parkLocked hands the receiver's buffers off to mu, so that releaseBuffers can free them.
func (q *recvQueue) parkLocked() {
	q.draining = nil
	if !q.partial {
		q.parked = q.message
		q.message = nil
	}
}

// releaseBuffers frees the large buffers of a stream that has been idle since the previous call.
func (q *recvQueue) releaseBuffers() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if used := q.used || len(q.filling) > 0; used || !q.blocked {
		q.used = false
		return
	}
	for _, buf := range []*[]byte{&q.filling, &q.spare, &q.parked} {
		if cap(*buf) > maxIdleBuffer {
			*buf = nil
		}
	}
}

func (q *recvQueue) freeLocked() {
	q.filling = nil
	q.draining = nil
	q.spare = nil
	q.message = nil
	q.parked = nil
}

// discard drops buffered and future data. It must not run concurrently with next.
func (q *recvQueue) discard() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.err == nil {
		q.err = ErrStreamEnded
	}
	q.freeLocked()
	q.releaseWindowLocked()
}
