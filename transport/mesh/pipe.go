package mesh

import (
	"context"
	"encoding/binary"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// Pipe is a stream with both ends in this process. It keeps the windows, limits and errors of a
// stream over a connection, so neither end can tell the difference.
//
// Invariant: a pipe ends once, by the first call of End, Abort or Cut. After End, the caller's end
// still returns the messages sent before, then io.EOF. After Abort or Cut, neither end returns any
// more messages.
type Pipe struct {
	down pipeHalf // to the server
	up   pipeHalf // to the caller

	ending func(why error) // ends the handler's context

	mu     sync.Mutex
	ended  bool
	status error // from End
}

// NewPipe returns a stream within the limits l. Their defaults must be filled in, as in the result
// of Endpoint.Limits. Abort and Cut call ending once, with context.Canceled or
// context.DeadlineExceeded. ending ends the handler's context and must not block.
func NewPipe(l Limits, ending func(why error)) *Pipe {
	p := &Pipe{ending: ending}
	p.down.init(&l)
	p.up.init(&l)
	return p
}

// End ends the stream as the return of its handler does. status is nil for success. Status returns
// it.
func (p *Pipe) End(status error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.ended {
		p.ended, p.status = true, status
		p.up.finish()
	}
	p.down.stopSending(ErrStreamEnded)
	p.down.stopReceiving(ErrStreamEnded)
	p.up.stopSending(ErrStreamEnded)
}

// Abort ends the stream as the caller's cancel or deadline does. why is the error of the caller's
// context. Abort does nothing to a stream that has ended.
func (p *Pipe) Abort(why error) { p.cut(why, why) }

// Cut ends the stream as the loss of a connection does. Both ends fail with why.
func (p *Pipe) Cut(why error) { p.cut(why, context.Canceled) }

func (p *Pipe) cut(why, ctxErr error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return
	}
	p.ended = true
	p.ending(ctxErr) // first, so that the context has ended by the time either end fails
	for _, h := range []*pipeHalf{&p.down, &p.up} {
		h.stopSending(why)
		h.stopReceiving(why)
	}
}

// Status returns the error passed to End. It is valid once the caller's Recv has returned io.EOF.
func (p *Pipe) Status() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.status
}

// Caller returns the caller's end of the stream.
func (p *Pipe) Caller() *PipeCaller { return &PipeCaller{p} }

// Server returns the handler's end of the stream.
func (p *Pipe) Server() *PipeServer { return &PipeServer{p} }

// PipeCaller is the caller's end of a Pipe. Its methods work like those of a Stream that this side
// opened.
type PipeCaller struct{ p *Pipe }

// Send sends a message, like Stream.Send.
func (c *PipeCaller) Send(msg []byte) error { return c.p.down.send(msg) }

// Recv returns the next message, like Stream.Recv.
func (c *PipeCaller) Recv() ([]byte, error) { return c.p.up.recv() }

// CloseSend says that no more messages follow, like Stream.CloseSend.
func (c *PipeCaller) CloseSend() error {
	if c.p.down.stopSending(ErrSendClosed) {
		c.p.down.finish()
	}
	return nil
}

// Close releases the stream, like Stream.Close.
func (c *PipeCaller) Close() {
	c.p.Abort(context.Canceled)
	c.p.up.close()
}

// PipeServer is the handler's end of a Pipe. Its methods work like those of a Stream that this side
// accepted.
type PipeServer struct{ p *Pipe }

// Send sends a message, like Stream.Send.
func (s *PipeServer) Send(msg []byte) error { return s.p.up.send(msg) }

// Recv returns the next message, like Stream.Recv.
func (s *PipeServer) Recv() ([]byte, error) { return s.p.down.recv() }

// pipeHalf is one direction of a Pipe: a queue of parts that the credit of a window limits. It
// swaps two buffers, as recvQueue does.
//
// Invariant: the window is the sum of credit, takenCost and the cost of the parts in both buffers.
// So it bounds the memory.
type pipeHalf struct {
	limits Limits
	window int64
	part   int           // the largest part, in bytes
	sender chan struct{} // capacity 1: credit or sendErr has changed
	taker  chan struct{} // signalled when there is something to take, or at the end; capacity 1
	closed atomic.Bool   // set by close: nothing is received any more

	mu       sync.Mutex
	fresh    []byte // parts, as in recvQueue
	credit   int64  // bytes that may still be sent
	sendErr  error  // why nothing more is sent
	finished bool   // nothing more follows what is in the buffers
	recvErr  error  // why nothing more is received

	// Used only by the receiving goroutine.
	taking, spare []byte
	takenCost     int64
	whole         []byte
	midway        bool
}

func (h *pipeHalf) init(l *Limits) {
	h.limits = *l
	h.window = int64(l.Window)
	h.credit = h.window
	h.part = largestPart(h.window, int64(l.ConnWindow))
	h.sender, h.taker = make(chan struct{}, 1), make(chan struct{}, 1)
}

// largestPart returns the size, in bytes, of the longest body of a data frame that the windows
// allow.
func largestPart(window, connWindow int64) int {
	return int(min(window, connWindow, 2*(wire.Chunk+frameCost)))/2 - frameCost
}

// MaxMessage returns the largest size of a message, in bytes.
func (c *PipeCaller) MaxMessage() int { return c.p.down.limits.MaxBody }

// MaxMessage returns the largest size of a message, in bytes.
func (s *PipeServer) MaxMessage() int { return s.p.up.limits.MaxBody }

// send sends a message in parts and waits while the window is full.
func (h *pipeHalf) send(msg []byte) error {
	if len(msg) > h.limits.MaxBody {
		return ErrBodyTooLarge
	}
	for whole := len(msg); ; {
		n := min(len(msg), h.part)
		if err := h.sendPart(msg[:n], n < len(msg)); err != nil {
			if len(msg) < whole {
				h.stopSending(err) // the next message would pass for the rest
			}
			return err
		}
		if msg = msg[n:]; len(msg) == 0 {
			return nil
		}
	}
}

func (h *pipeHalf) sendPart(part []byte, more bool) error {
	cost := int64(len(part) + frameCost)
	for {
		h.mu.Lock()
		switch {
		case h.sendErr != nil:
			defer h.mu.Unlock()
			return h.sendErr
		case h.credit >= cost:
			h.credit -= cost
			h.fresh = appendPart(h.fresh, part, more)
			h.mu.Unlock()
			poke(h.taker)
			return nil
		}
		h.mu.Unlock()
		if !awaitPoke(h.sender, h.limits.StallTimeout) {
			return ErrStalled
		}
	}
}

// stopSending makes the sender fail with why. It reports whether the sender was still active.
func (h *pipeHalf) stopSending(why error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.sendErr != nil {
		return false
	}
	h.sendErr = why
	poke(h.sender)
	return true
}

// finish says that nothing more follows what is already in the buffers.
func (h *pipeHalf) finish() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.finished = true
	poke(h.taker)
}

// stopReceiving makes the receiver fail with why and drops unread parts. Only the first reason
// counts.
func (h *pipeHalf) stopReceiving(why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.recvErr == nil {
		h.recvErr = why
	}
	h.fresh = nil
	poke(h.taker)
}

// close drops unread parts.
func (h *pipeHalf) close() {
	h.closed.Store(true)
	h.stopReceiving(ErrStreamEnded)
}

// recv returns the next message. It is valid until the following call.
func (h *pipeHalf) recv() ([]byte, error) {
	if h.closed.Load() {
		return nil, ErrStreamEnded
	}
	if !h.midway {
		h.whole = h.whole[:0]
	}
	for {
		if err := h.await(); err != nil {
			if err == io.EOF && h.midway {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
		var part []byte
		var more bool
		part, more, h.taking = cutPart(h.taking)
		h.took(int64(len(part) + frameCost))
		if !more && !h.midway {
			return part, nil
		}
		h.whole = append(h.whole, part...)
		if h.midway = more; !more {
			msg := h.whole
			if cap(h.whole) > wholeKept {
				h.whole = nil
			}
			return msg, nil
		}
	}
}

// await waits until there is a part to take. An error means that no more parts come, and says why.
func (h *pipeHalf) await() error {
	for {
		h.mu.Lock()
		switch {
		case h.recvErr != nil:
			defer h.mu.Unlock()
			h.taking, h.spare = nil, nil
			return h.recvErr
		case len(h.taking) > 0:
			h.mu.Unlock()
			return nil
		case len(h.fresh) > 0:
			h.taking, h.fresh, h.spare = h.fresh, h.spare[:0], h.fresh
			h.mu.Unlock()
			return nil
		case h.finished:
			defer h.mu.Unlock()
			h.spare = nil
			return io.EOF
		}
		h.mu.Unlock()
		<-h.taker
	}
}

// took grants the sender credit for bytes that were taken, once they add up to half a window.
func (h *pipeHalf) took(cost int64) {
	if h.takenCost += cost; h.takenCost < h.window/2 {
		return
	}
	h.mu.Lock()
	h.credit += h.takenCost
	h.mu.Unlock()
	h.takenCost = 0
	poke(h.sender)
}

// appendPart appends a part to a queue of parts. Its 4-byte head holds its length and whether more
// parts of the message follow.
func appendPart(queue, part []byte, more bool) []byte {
	head := uint32(len(part)) << 1
	if more {
		head |= 1
	}
	return append(binary.LittleEndian.AppendUint32(queue, head), part...)
}

// cutPart returns the first part of a queue, and the rest of the queue. The queue must not be
// empty.
func cutPart(queue []byte) (part []byte, more bool, rest []byte) {
	head := binary.LittleEndian.Uint32(queue)
	end := partHead + int(head>>1)
	return queue[partHead:end], head&1 != 0, queue[end:]
}

// poke wakes the goroutine that waits on a channel of capacity 1.
func poke(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// awaitPoke waits for a poke, for d at most. It reports whether one came.
func awaitPoke(wake <-chan struct{}, d time.Duration) bool {
	select { // usually the wait is short
	case <-wake:
		return true
	default:
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-wake:
		return true
	case <-timer.C:
		return false
	}
}
