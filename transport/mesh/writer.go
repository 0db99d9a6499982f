package mesh

import (
	"context"
	"errors"
	"net"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// smallFlush is the largest write, in bytes, that a caller makes by itself. Larger ones are
	// left to the flusher, which yields first, so that callers about to queue get into the same
	// write.
	smallFlush = 16 << 10
	// inlineWindow is how many unanswered bytes may be in flight when a caller writes by itself on
	// a stream without try. The stream's buffer certainly has room for that many.
	inlineWindow = 32 << 10
	// readerBatch is how many bytes the reader gathers before the flusher starts to write them
	// while the reader continues.
	readerBatch = 128 << 10
	// keepBuffer is the largest write buffer, in bytes, that a busy connection keeps for itself.
	// All connections share the larger ones. An idle connection keeps none.
	keepBuffer = 128 << 10
	// flushYields is how often the flusher lets other goroutines run first while the reader is at
	// work.
	flushYields = 4
	// directBody is the smallest body, in bytes, that is written from where it is instead of being
	// copied into the queue. This applies only while nobody else writes.
	directBody = 8 << 10
)

// release says which goroutine writes the appended frame.
type release uint8

const (
	// byFlusher: the flusher writes it, after other callers had a chance to append.
	byFlusher release = iota
	// byCaller: the caller writes it, because nothing else is in flight.
	byCaller
	// byReader: the reader has appended it, and writes it before it blocks.
	byReader
)

// writer gathers frames and writes all gathered ones at once. It swaps two buffers: one receives
// frames while the other is written.
//
// Invariant: frames leave whole and in the order in which they were appended, and at most one
// goroutine writes (busy). A goroutine that finds busy set leaves its frame in buf. The goroutine
// that clears busy wakes the flusher if buf is not empty.
type writer struct {
	outlet

	mu       sync.Mutex
	room     *sync.Cond // broadcast when buf shrinks, busy clears, or err is set
	buf      []byte
	spare    []byte
	queued   uint64 // bytes appended since the start
	handed   uint64 // how many of these may have reached the operating system
	busy     bool
	poked    bool // the flusher runs or is about to
	waiters  int  // in room.Wait
	queue    writeQueue
	notifies []queuedNotify // one-way calls that may not be written yet
	ending   bool           // end the connection once everything is written
	err      error
	deadline time.Time // the write deadline now set on nc

	unanswered atomic.Int64 // bytes written since the peer was last heard from
	crowded    atomic.Bool  // so much is queued that the reader should not add to it
}

// outlet is where a writer writes to, and what it shares with the rest of its connection. It does
// not change.
type outlet struct {
	nc      net.Conn
	pool    *buffers
	timeout time.Duration
	limit   int                            // the limit of writer.buf, in bytes
	try     func(a, b []byte) (int, error) // writes without waiting; nil: nc does not support that

	reading  *atomic.Bool    // the reader hands out frames; those it wakes may append soon
	flushers *sync.WaitGroup // the connection's goroutines; none is added after err is set
	failed   func(error)     // called for the flusher's own failures and at the end
}

func (w *writer) init(nc net.Conn, pool *buffers, timeout time.Duration, limit int, flushers *sync.WaitGroup, failed func(error)) {
	w.nc, w.pool, w.timeout, w.limit, w.flushers, w.failed = nc, pool, timeout, limit, flushers, failed
	w.try = tryWriter(nc)
	w.room = sync.NewCond(&w.mu)
}

// releaseLocked finishes an append. The caller holds mu and has put a whole frame into buf,
// starting at from. releaseLocked releases mu. An error means that a write made by this call
// failed. handed then tells whether the frame was sent.
func (w *writer) releaseLocked(from int, who release) error {
	size := len(w.buf) - from
	w.queued += uint64(size)
	if len(w.buf) >= min(w.limit/2, 2*gather) {
		w.crowded.Store(true)
	}
	if len(w.buf) < gather && w.queue.any() {
		w.queue.letGo()
	}
	switch {
	case w.busy:
	case who == byCaller && size <= smallFlush && (w.try != nil || w.unanswered.Load() < inlineWindow):
		err := w.promptLocked()
		w.mu.Unlock()
		return err
	case who == byReader && len(w.buf) < readerBatch:
	case who == byReader && w.try != nil && !w.poked:
		err := w.tryLocked(nil)
		w.mu.Unlock()
		return err
	default:
		w.pokeLocked()
	}
	w.mu.Unlock()
	return nil
}

// pokeLocked makes sure that a flusher runs. The flusher is a goroutine that ends when nothing is
// left to write, so an idle connection has none.
func (w *writer) pokeLocked() {
	if w.poked || w.err != nil {
		return
	}
	w.poked = true
	w.flushers.Add(1)
	go w.flush()
}

// flushByReader writes what the reader left in buf, as far as that is possible without waiting. The
// reader calls it before it blocks. The flusher writes the rest. If readers waited to write, the
// readers of both ends could wait for each other forever.
func (w *writer) flushByReader() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case len(w.buf) == 0 || w.busy || w.poked:
	case w.try == nil:
		w.pokeLocked()
	default:
		return w.tryLocked(nil)
	}
	return nil
}

// promptLocked writes buf at once, without waiting if nc supports that.
func (w *writer) promptLocked() error {
	if w.try != nil {
		return w.tryLocked(nil)
	}
	return w.writeLocked()
}

// tryLocked writes buf and then body without waiting. What the operating system does not take
// remains in buf for the flusher.
func (w *writer) tryLocked(body []byte) error {
	if w.err != nil {
		return w.err
	}
	out, start := w.beginLocked(len(body))
	size := len(out)
	w.mu.Unlock()
	n, err := w.try(out, body)
	if errors.Is(err, os.ErrDeadlineExceeded) { // a deadline that the flusher set long ago
		_ = w.nc.SetWriteDeadline(time.Time{})
		w.mu.Lock()
		w.deadline = time.Time{}
		w.mu.Unlock()
		n, err = w.try(out, body)
	}
	w.unanswered.Add(int64(n))
	w.mu.Lock()
	w.busy = false
	if err != nil && w.err == nil {
		w.err = err
	}
	if n < size+len(body) {
		w.handed = start + uint64(n)
		late := w.buf
		w.buf, out = out[:copy(out, out[min(n, size):])], late
		rest := body[max(0, n-size):]
		w.makeRoomLocked(len(rest) + len(late))
		w.buf = append(append(w.buf, rest...), late...)
	}
	w.writtenLocked(out)
	return err
}

// beginLocked takes buf, to write it and more bytes after it. start is the position of that write
// in the outgoing stream.
func (w *writer) beginLocked(more int) (out []byte, start uint64) {
	out, start = w.buf, w.handed
	w.buf, w.spare = w.spare[:0], nil
	w.busy = true
	w.handed += uint64(len(out) + more)
	if w.waiters > 0 && len(out) >= w.limit {
		w.room.Broadcast()
	}
	w.queue.letGo()
	return out, start
}

// makeRoomLocked makes sure that n more bytes fit into buf. A large buffer comes from the pool,
// because growing step by step costs several copies.
func (w *writer) makeRoomLocked(n int) {
	if need := len(w.buf) + n; n >= directBody && need > cap(w.buf) {
		bigger := append(w.pool.get(max(need, 2*cap(w.buf))), w.buf...)
		w.pool.put(w.buf)
		w.buf = bigger
	}
}

// writtenLocked finishes a write and makes out available for reuse.
func (w *writer) writtenLocked(out []byte) {
	switch {
	case cap(out) > keepBuffer:
		w.pool.put(out)
	case cap(out) > cap(w.spare):
		w.spare = out[:0]
	}
	if w.notifies != nil {
		w.unwrittenLocked()
	}
	if w.err == nil && (len(w.buf) > 0 || w.ending) {
		w.pokeLocked()
	}
	if len(w.buf) < min(w.limit/2, 2*gather) && w.crowded.Load() {
		w.crowded.Store(false)
	}
	if w.waiters > 0 {
		w.room.Broadcast()
	}
}

// endWhenWritten ends the connection with ErrShutdown once nothing is left to write.
func (w *writer) endWhenWritten() {
	w.mu.Lock()
	w.ending = true
	w.pokeLocked()
	w.mu.Unlock()
}

// flush is the flusher. It writes what is queued until nothing is left.
func (w *writer) flush() {
	defer w.flushers.Done()
	runtime.Gosched()
	w.mu.Lock()
	for i := 0; i < flushYields && w.reading.Load() && len(w.buf) < readerBatch; i++ {
		w.mu.Unlock()
		runtime.Gosched()
		w.mu.Lock()
	}
	for len(w.buf) > 0 && !w.busy && w.err == nil {
		if err := w.writeLocked(); err != nil {
			break
		}
	}
	w.poked = false
	err := w.err
	if err == nil && w.ending && len(w.buf) == 0 && !w.busy {
		err = ErrShutdown
	}
	w.mu.Unlock()
	if err != nil {
		w.failed(err)
	}
}

// directLocked reports whether body should be written from where it is, without a copy.
func (w *writer) directLocked(body []byte) bool {
	return len(body) >= directBody && w.try != nil && !w.busy
}

// writeDirectLocked appends a frame that consists of head and body. It writes as much as is taken
// at once, without copying body. The caller holds mu, and directLocked has returned true.
// writeDirectLocked releases mu.
func (w *writer) writeDirectLocked(head, body []byte) error {
	w.buf = append(w.buf, head...)
	w.queued += uint64(len(head) + len(body))
	w.queue.letGo()
	err := w.tryLocked(body)
	w.mu.Unlock()
	return err
}

// writeLocked writes all of buf. It releases mu during the write, while busy keeps other goroutines
// from writing.
func (w *writer) writeLocked() error {
	if w.err != nil {
		return w.err
	}
	out, start := w.beginLocked(0)
	w.setDeadlineLocked()
	w.mu.Unlock()
	n, err := w.nc.Write(out)
	w.unanswered.Add(int64(n))
	w.mu.Lock()
	w.busy = false
	if err != nil {
		w.handed = start + uint64(n)
		if w.err == nil {
			w.err = err
		}
	}
	w.writtenLocked(out)
	return err
}

// setDeadlineLocked keeps the write deadline between one and one and a quarter timeouts ahead.
// Setting it for each write would cost more than the rest of the write's bookkeeping.
func (w *writer) setDeadlineLocked() {
	now := time.Now()
	if w.deadline.Sub(now) < w.timeout {
		w.deadline = now.Add(w.timeout + w.timeout/4)
		_ = w.nc.SetWriteDeadline(w.deadline)
	}
}

// waitLocked waits until room is signalled.
func (w *writer) waitLocked() {
	w.waiters++
	w.room.Wait()
	w.waiters--
}

// waitRoomLocked waits until buf is below the limit, or until ctx ends. It releases mu while it
// waits.
func (w *writer) waitRoomLocked(ctx context.Context) error {
	if len(w.buf) < w.limit || w.err != nil {
		return w.err
	}
	stop := context.AfterFunc(ctx, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.room.Broadcast()
	})
	defer stop()
	for len(w.buf) >= w.limit && w.err == nil && ctx.Err() == nil {
		w.waitLocked()
	}
	if w.err != nil {
		return w.err
	}
	return ctx.Err()
}

// close makes all further writes fail with err. It returns how many bytes may have reached the
// peer.
func (w *writer) close(err error) (handed uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err == nil {
		w.err = err
	}
	w.room.Broadcast()
	return w.handed
}

// drain waits until everything that was appended is written, or until the writer is closed.
func (w *writer) drain() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for (len(w.buf) > 0 || w.busy) && w.err == nil {
		w.waitLocked()
	}
}

// releaseBuffers releases the buffers of a writer that has nothing to do.
func (w *writer) releaseBuffers() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.buf) == 0 && !w.busy {
		w.buf, w.spare = nil, nil
	}
}
