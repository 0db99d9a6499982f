package transport

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// Handler serves inbound calls.
type Handler interface {
	// ServeCall answers in by calling in.Reply at most once. It runs on its own goroutine and may
	// block. It owns the fields of in, and may keep them. The call and its stream end when ServeCall returns.
	//
	// If ServeCall panics, or returns without a reply, the caller gets the code 13 (rpc.Internal).
	ServeCall(in *Incoming)
}

// HandlerFunc is a Handler that is a function.
type HandlerFunc func(in *Incoming)

// ServeCall calls f.
func (f HandlerFunc) ServeCall(in *Incoming) { f(in) }

// Incoming is an inbound call. It has these fields:
//
//	Method   []byte
//	Meta     *wire.Meta
//	Body     []byte
//	Deadline time.Time // the caller's; zero: none
//	Arrived  time.Time // when the first frame was read
type Incoming mux.Incoming

// Peer returns the identity of the caller.
func (in *Incoming) Peer() Identity { return Identity((*mux.Incoming)(in).Peer()) }

// PeerExpiry returns when the certificate of the call's peer expires. It is zero without TLS.
func (in *Incoming) PeerExpiry() time.Time { return (*mux.Incoming)(in).PeerExpiry() }

// OneWay reports whether the caller used [Conn.Notify], and so gets no reply.
func (in *Incoming) OneWay() bool { return (*mux.Incoming)(in).OneWay() }

// Stream returns the stream that this call opened, or nil for a unary call. Reply closes the
// stream. See [Stream.Accept].
func (in *Incoming) Stream() *Stream { return (*Stream)((*mux.Incoming)(in).Stream()) }

// Context returns the call's context. It is done when the deadline passes, the caller cancels, the connection closes or
// the call completes.
func (in *Incoming) Context() context.Context { return (*mux.Incoming)(in).Context() }

// Reply answers the call; later calls do nothing. It blocks while the write queue is full, and retains neither meta,
// which may be nil, nor body. If body exceeds MaxBody, or MaxStreamDetail for a stream, the caller gets
// ResourceExhausted instead. An error means that the connection has closed. For a one-way call nothing is sent.
func (in *Incoming) Reply(code uint64, meta *wire.Meta, body []byte) error {
	return (*mux.Incoming)(in).Reply(code, meta, body)
}
