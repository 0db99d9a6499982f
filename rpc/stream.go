package rpc

import (
	"context"
	"errors"
	"io"
	"iter"
)

// StreamCaller opens streams. *node.Node is one.
type StreamCaller interface {
	// Open opens the stream that call describes and stores it in call.Stream. It returns once the
	// serving node has accepted the stream. Errors are as for Invoke.
	Open(ctx context.Context, call *Call) error
}

// RawStream carries the encoded messages of one stream. One goroutine may send while another
// receives. A RawStream may also have a method MaxMessage() int, which returns the maximum length
// of a message in bytes. Encoding stops early if a message is much longer.
type RawStream interface {
	// Send sends a message. It blocks while the other side's window is full. It does not use msg
	// after it has returned. io.EOF means that the other side has ended the stream. Recv then
	// returns the reason.
	Send(msg []byte) error
	// Recv returns the next message, which is valid until the next call of Recv. io.EOF means that
	// the other side has sent its last message. For a caller it also means that the stream
	// succeeded.
	Recv() ([]byte, error)
	// CloseSend tells the other side that no more messages follow. It is for callers.
	CloseSend() error
	// Close releases the stream, and cancels it if it has not ended. It is for callers.
	Close()
}

// Stream is a typed method with many messages in each direction. The caller sends In, and the
// server sends Out. Declare it once, like a Method.
//
//	var Ticks = rpc.NewStream[Subscribe, Tick]("market.Ticks")
//
// A stream has no deadline unless its context, rpc.Timeout or the method's default sets one.
type Stream[In, Out any] struct{ spec *Spec }

// NewStream declares a stream. The rules for names are those of NewMethod, and a stream and a
// method cannot share a name. NewStream panics in the same cases as NewMethod.
func NewStream[In, Out any](name string, opts ...MethodOption) Stream[In, Out] {
	s := &Spec{request: codecFor[In](), reply: codecFor[Out](), streams: true}
	s.init(name, opts)
	mustTravel[In](name, "request")
	mustTravel[Out](name, "reply")
	return Stream[In, Out]{spec: s}
}

// Name returns the stream's name.
func (m Stream[In, Out]) Name() string { return m.spec.name }

// Spec returns the stream's Spec.
func (m Stream[In, Out]) Spec() *Spec { return m.spec }

// Handle serves the stream: it registers fn with r, and fn then runs for each stream that is
// opened. Many streams run concurrently. The stream ends when fn returns. nil means success. The
// caller's Recv returns any other error after the last message. fn's ctx ends with the caller's
// deadline or cancellation. Handle panics if r already serves the name.
func (m Stream[In, Out]) Handle(r Registrar, fn func(ctx context.Context, s *ServerStream[In, Out]) error) {
	err := r.Register(&Handler{Spec: m.spec, Serve: func(ctx context.Context, req any) (any, error) {
		raw := req.(RawStream)
		return nil, fn(ctx, &ServerStream[In, Out]{messages[Out, In]{raw: raw, out: &m.spec.reply, in: &m.spec.request, name: m.spec.name}})
	}})
	if err != nil {
		panic(err)
	}
}

// Open opens a stream and returns once the serving node has accepted it. An option sets the
// destination, as for Method.Call. ctx limits the whole life of the stream. The caller must close
// the stream. Errors are *Error. A failure to open is retried like a call. An open stream stays
// with its node, even if the key's owner changes.
func (m Stream[In, Out]) Open(ctx context.Context, c StreamCaller, opts ...CallOption) (*ClientStream[In, Out], error) {
	call := Call{Spec: m.spec}
	if err := call.apply(opts); err != nil {
		return nil, err
	}
	if call.Dest.many() {
		return nil, refuse(InvalidArgument, "%s: a stream has one destination, not rpc.%s", m.spec.name, call.Dest.Kind)
	}
	if err := c.Open(ctx, &call); err != nil {
		return nil, AsError(err)
	}
	return &ClientStream[In, Out]{
		messages[In, Out]{raw: call.Stream, out: &m.spec.request, in: &m.spec.reply, name: m.spec.name}, call.Peer,
	}, nil
}

// messages holds the two directions of a stream as one side sees them: it sends Send and receives
// Recv. One goroutine may send while another receives.
type messages[Send, Recv any] struct {
	raw     RawStream
	out, in *codec
	name    string
	buf     []byte // used by the sending goroutine
	slab    slab   // used by the receiving goroutine
}

func (m *messages[Send, Recv]) send(msg *Send) error {
	var b []byte
	if raw, ok := any(msg).(*[]byte); ok {
		b = *orZero(raw)
	} else {
		var err error
		if b, err = m.out.append(m.buf[:0], orZero(msg), bounds(messageLimit(m.raw))); err != nil {
			e := AsError(err)
			if e.Code == ResourceExhausted {
				return Errorf(e.Code, "a message exceeds what one of the nodes accepts")
			}
			return Errorf(e.Code, "message of %s: %s", m.name, e.Message).After(e.RetryAfter)
		}
		if m.buf = b; cap(b) > keepMessage {
			m.buf = nil
		}
	}
	return streamError(m.raw.Send(b))
}

// messageLimit returns how many bytes a message may have while it is encoded, or 0 if raw sets no
// limit. The result is larger than raw's own limit, so that raw itself refuses, and counts, most
// messages that are too long.
func messageLimit(raw RawStream) int {
	if r, ok := raw.(interface{ MaxMessage() int }); ok {
		return 2 * r.MaxMessage()
	}
	return 0
}

// keepMessage is the size in bytes of the largest encoding buffer that a stream keeps.
const keepMessage = 64 << 10

func (m *messages[Send, Recv]) recv() (*Recv, error) {
	b, err := m.raw.Recv()
	if err != nil {
		return nil, streamError(err)
	}
	if m.in.raw {
		return any(m.slab.copy(b)).(*Recv), nil
	}
	v, err := m.in.decode(b)
	if err != nil {
		return nil, Errorf(InvalidArgument, "message of %s: %v", m.name, err)
	}
	return v.(*Recv), nil
}

func (m *messages[Send, Recv]) all() iter.Seq2[*Recv, error] {
	return func(yield func(*Recv, error) bool) {
		for {
			msg, err := m.recv()
			if err == io.EOF {
				return
			}
			if !yield(msg, err) || err != nil {
				return
			}
		}
	}
}

// streamError converts errors other than io.EOF to *Error.
func streamError(err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	return AsError(err)
}

// ServerStream is a stream as its handler sees it. One goroutine may send while another receives.
type ServerStream[In, Out any] struct{ m messages[Out, In] }

// Send sends a message. It blocks while the caller accepts no more. The handler may change msg
// after Send has returned. io.EOF means that the caller has ended the stream. Other errors are
// *Error.
func (s *ServerStream[In, Out]) Send(msg *Out) error { return s.m.send(msg) }

// Recv returns the next message. It returns io.EOF after the caller's last one. Other errors are
// *Error.
func (s *ServerStream[In, Out]) Recv() (*In, error) { return s.m.recv() }

// All returns an iterator over the messages of the caller. If the stream ends before the last one,
// the last pair is a nil message and the error.
func (s *ServerStream[In, Out]) All() iter.Seq2[*In, error] { return s.m.all() }

// ClientStream is a stream as its caller sees it. One goroutine may send while another receives.
type ClientStream[In, Out any] struct {
	m    messages[In, Out]
	peer string
}

// Send sends a message. It blocks while the server accepts no more. The caller may change msg after
// Send has returned. io.EOF means that the server has ended the stream, and Recv returns the
// reason. Other errors are *Error.
func (s *ClientStream[In, Out]) Send(msg *In) error { return s.m.send(msg) }

// Recv returns the next message. io.EOF means that the stream has ended successfully. Other errors
// are *Error.
func (s *ClientStream[In, Out]) Recv() (*Out, error) { return s.m.recv() }

// All returns an iterator over the messages of the server. If the stream does not end successfully,
// the last pair is a nil message and the error.
func (s *ClientStream[In, Out]) All() iter.Seq2[*Out, error] { return s.m.all() }

// CloseSend tells the server that no more messages follow. Recv still works.
func (s *ClientStream[In, Out]) CloseSend() error { return streamError(s.m.raw.CloseSend()) }

// Close releases the stream, and cancels it if it has not ended. Call it once, either when Send and
// Recv have returned or to make them return.
func (s *ClientStream[In, Out]) Close() { s.m.raw.Close() }

// Peer returns the name of the node that serves the stream.
func (s *ClientStream[In, Out]) Peer() string { return s.peer }
