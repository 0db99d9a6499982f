// Package pipe is a stream within one process, for a call whose handler runs on the calling node.
//
// This package is unstable: it serves package node, and any minor version may change it.
package pipe

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/internal/parts"
	"github.com/meshnode/meshnode/transport/mux"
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

// New returns a pipe with the limits l, which must include defaults, as Endpoint.Limits does.
// If Abort or Cut completes the pipe, it calls ending with a context error. ending must cancel the
// handler's context and must not block.
func New(l mux.Limits, ending func(why error)) *Pipe {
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
		p.ended = true
		p.status = status
		p.up.finish()
	}
	p.down.stopSending(transport.ErrStreamEnded)
	p.down.stopReceiving(transport.ErrStreamEnded)
	p.up.stopSending(transport.ErrStreamEnded)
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

func (p *Pipe) Caller() *Caller { return &Caller{p} }

func (p *Pipe) Server() *Server { return &Server{p} }

// Caller is the caller's end of a Pipe. Its methods work like those of a Stream that this side
// opened.
type Caller struct{ p *Pipe }

func (c *Caller) Send(msg []byte) error { return c.p.down.send(msg) }

func (c *Caller) Recv() ([]byte, error) { return c.p.up.recv() }

func (c *Caller) CloseSend() error {
	if c.p.down.stopSending(transport.ErrSendClosed) {
		c.p.down.finish()
	}
	return nil
}

func (c *Caller) Close() {
	c.p.Abort(context.Canceled)
	c.p.up.closed.Store(true)
	c.p.up.stopReceiving(transport.ErrStreamEnded)
}

// Server is the handler's end of a Pipe. Its methods work like those of a Stream that this side
// accepted.
type Server struct{ p *Pipe }

func (s *Server) Send(msg []byte) error { return s.p.up.send(msg) }

func (s *Server) Recv() ([]byte, error) { return s.p.down.recv() }

// pipeHalf is one direction of a Pipe: a flow-controlled queue of parts. It is double-buffered like
// recvQueue.
//
// Invariant: window is the sum of credit, consumed and the cost of the parts in both buffers, so it
// bounds memory.
type pipeHalf struct {
	limits  mux.Limits
	window  int64
	part    int           // the largest part, in bytes
	canSend chan struct{} // capacity 1: credit or sendErr has changed
	canRecv chan struct{} // capacity 1; signalled on data, EOF or failure
	closed  atomic.Bool   // set by Caller.Close

	mu       sync.Mutex
	filling  []byte // parts, as in recvQueue
	credit   int64  // bytes that may still be sent
	sendErr  error  // once set, send fails with it
	finished bool   // the sender has sent its last message
	recvErr  error  // once set, recv fails with it

	// Used only by the receiving goroutine.
	draining, spare []byte
	consumed        int64
	joiner          parts.Joiner
}

func (h *pipeHalf) init(l *mux.Limits) {
	h.limits = *l
	h.window = int64(l.Window)
	h.credit = h.window
	h.part = parts.Largest(h.window, int64(l.ConnWindow))
	h.canSend = make(chan struct{}, 1)
	h.canRecv = make(chan struct{}, 1)
}

func (c *Caller) MaxMessage() int { return c.p.down.limits.MaxBody }

func (s *Server) MaxMessage() int { return s.p.up.limits.MaxBody }

// send sends a message in parts and waits while the window is full.
func (h *pipeHalf) send(msg []byte) error {
	if len(msg) > h.limits.MaxBody {
		return transport.ErrBodyTooLarge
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
	cost := int64(len(part) + parts.Cost)
	for {
		h.mu.Lock()
		switch {
		case h.sendErr != nil:
			defer h.mu.Unlock()
			return h.sendErr
		case h.credit >= cost:
			h.credit -= cost
			h.filling = parts.Append(h.filling, part, more)
			h.mu.Unlock()
			pause.Wake(h.canRecv)
			return nil
		}
		h.mu.Unlock()
		if !awaitSignal(h.canSend, h.limits.StallTimeout) {
			return transport.ErrStalled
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

// recv returns the next message. It is valid for as long as parts.Joiner.Add says.
func (h *pipeHalf) recv() ([]byte, error) {
	if h.closed.Load() {
		return nil, transport.ErrStreamEnded
	}
	for {
		if err := h.await(); err != nil {
			if err == io.EOF && h.joiner.IsPartial() {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
		var part []byte
		var more bool
		part, more, h.draining = parts.Cut(h.draining)
		h.consume(int64(len(part) + parts.Cost))
		if msg, isComplete := h.joiner.Add(part, more); isComplete {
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
			h.draining = nil
			h.spare = nil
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
