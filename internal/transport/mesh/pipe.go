package mesh

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/transport"
)

// Pipe is an in-process stream. It applies MaxBody, Window and StallTimeout with the same errors as
// a Stream, so local and remote calls behave alike. Its windows are fixed; MaxUnread is ignored.
//
// Invariant: a pipe completes once, at the first call of End, Abort or Cut. After End, the caller
// still receives the buffered messages and then io.EOF. After Abort or Cut, neither side receives
// any more messages.
type Pipe struct {
	down pipeHalf // to the server
	up   pipeHalf // to the caller

	cancel func(why error) // cancels the handler's context

	mu     sync.Mutex
	ended  bool
	status error // from End
}

// NewPipe returns a pipe with the limits l, which must include defaults, as Endpoint.Limits does.
// If Abort or Cut completes the pipe, it calls ending with a context error. ending must cancel the
// handler's context and must not block.
func NewPipe(l transport.Limits, ending func(why error)) *Pipe {
	p := &Pipe{cancel: ending}
	p.down.init(&l)
	p.up.init(&l)
	return p
}

// End completes the stream after the handler has returned. status is nil for success.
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

// Abort fails the stream because the caller canceled or timed out. why is the caller's context
// error. Abort does nothing if the stream has completed.
func (p *Pipe) Abort(why error) { p.cut(why, why) }

// Cut fails both sides with why, as a lost connection would, unless the stream has completed.
func (p *Pipe) Cut(why error) { p.cut(why, context.Canceled) }

func (p *Pipe) cut(why, ctxErr error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return
	}
	p.ended = true
	p.cancel(ctxErr) // first, so that the context is done before either side fails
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

func (p *Pipe) Caller() *PipeCaller { return &PipeCaller{p} }

func (p *Pipe) Server() *PipeServer { return &PipeServer{p} }

// PipeCaller is the caller's end of a Pipe. Its methods work like those of a Stream that this side
// opened.
type PipeCaller struct{ p *Pipe }

func (c *PipeCaller) Send(msg []byte) error { return c.p.down.send(msg) }

func (c *PipeCaller) Recv() ([]byte, error) { return c.p.up.recv() }

func (c *PipeCaller) CloseSend() error {
	if c.p.down.stopSending(ErrSendClosed) {
		c.p.down.finish()
	}
	return nil
}

func (c *PipeCaller) Close() {
	c.p.Abort(context.Canceled)
	c.p.up.closed.Store(true)
	c.p.up.stopReceiving(ErrStreamEnded)
}

// PipeServer is the handler's end of a Pipe. Its methods work like those of a Stream that this side
// accepted.
type PipeServer struct{ p *Pipe }

func (s *PipeServer) Send(msg []byte) error { return s.p.up.send(msg) }

func (s *PipeServer) Recv() ([]byte, error) { return s.p.down.recv() }

// pipeHalf is one direction of a Pipe: a flow-controlled queue of parts. It is double-buffered like
// recvQueue.
//
// Invariant: window is the sum of credit, consumed and the cost of the parts in both buffers, so it
// bounds memory.
type pipeHalf struct {
	limits  transport.Limits
	window  int64
	part    int           // the largest part, in bytes
	canSend chan struct{} // capacity 1: credit or sendErr has changed
	canRecv chan struct{} // capacity 1; signalled on data, EOF or failure
	closed  atomic.Bool   // set by PipeCaller.Close

	mu       sync.Mutex
	filling  []byte // parts, as in recvQueue
	credit   int64  // bytes that may still be sent
	sendErr  error  // once set, send fails with it
	finished bool   // the sender has sent its last message
	recvErr  error  // once set, recv fails with it

	// Used only by the receiving goroutine.
	draining, spare []byte
	consumed        int64
	message         []byte
	partial         bool
}

func (h *pipeHalf) init(l *transport.Limits) {
	h.limits = *l
	h.window = int64(l.Window)
	h.credit = h.window
	h.part = largestPart(h.window, int64(l.ConnWindow))
	h.canSend, h.canRecv = make(chan struct{}, 1), make(chan struct{}, 1)
}

func (c *PipeCaller) MaxMessage() int { return c.p.down.limits.MaxBody }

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
				h.stopSending(err) // the receiver would read the next message as the rest of this one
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
			h.filling = appendPart(h.filling, part, more)
			h.mu.Unlock()
			pause.Wake(h.canRecv)
			return nil
		}
		h.mu.Unlock()
		if !awaitSignal(h.canSend, h.limits.StallTimeout) {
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
	pause.Wake(h.canSend)
	return true
}

func (h *pipeHalf) finish() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.finished = true
	pause.Wake(h.canRecv)
}

// stopReceiving makes the receiver fail with why and drops unread parts. Only the first reason
// counts.
func (h *pipeHalf) stopReceiving(why error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.recvErr == nil {
		h.recvErr = why
	}
	h.filling = nil
	pause.Wake(h.canRecv)
}

// recv returns the next message. It is valid until the following call.
func (h *pipeHalf) recv() ([]byte, error) {
	if h.closed.Load() {
		return nil, ErrStreamEnded
	}
	if !h.partial {
		h.message = h.message[:0]
	}
	for {
		if err := h.await(); err != nil {
			if err == io.EOF && h.partial {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
		var part []byte
		var more bool
		part, more, h.draining = cutPart(h.draining)
		h.consume(int64(len(part) + frameCost))
		if !more && !h.partial {
			return part, nil
		}
		h.message = append(h.message, part...)
		if h.partial = more; !more {
			msg := h.message
			if cap(h.message) > maxMessageBuffer {
				h.message = nil
			}
			return msg, nil
		}
	}
}

// await blocks until a part is available. It returns io.EOF or recvErr if none will arrive.
func (h *pipeHalf) await() error {
	for {
		h.mu.Lock()
		switch {
		case h.recvErr != nil:
			defer h.mu.Unlock()
			h.draining, h.spare = nil, nil
			return h.recvErr
		case len(h.draining) > 0:
			h.mu.Unlock()
			return nil
		case len(h.filling) > 0:
			h.draining, h.filling, h.spare = h.filling, h.spare[:0], h.filling
			h.mu.Unlock()
			return nil
		case h.finished:
			defer h.mu.Unlock()
			h.spare = nil
			return io.EOF
		}
		h.mu.Unlock()
		<-h.canRecv
	}
}

// consume records that cost bytes were read, and returns them as credit once they reach half a
// window.
func (h *pipeHalf) consume(cost int64) {
	if h.consumed += cost; h.consumed < h.window/2 {
		return
	}
	h.mu.Lock()
	h.credit += h.consumed
	h.mu.Unlock()
	h.consumed = 0
	pause.Wake(h.canSend)
}

// awaitSignal waits up to d for a signal, and reports whether it arrived.
func awaitSignal(wake <-chan struct{}, d time.Duration) bool {
	select { // avoid the timer if possible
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
