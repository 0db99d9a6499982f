package rpc

import (
	"context"
	"errors"
	"io"
	"iter"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
)

// StreamCaller opens streams. *node.Node implements it.
type StreamCaller interface {
	// Open opens the stream that call describes and stores it in call.Stream. It returns once the
	// serving node has accepted the stream. Errors are as for Invoke.
	Open(ctx context.Context, call *Call) error
}

// RawStream carries the encoded messages of one stream. One goroutine may send while another
// receives. A RawStream may also have a method MaxMessage() int, which returns the maximum length
// of a message in bytes. Encoding stops early if a message is much longer.
type RawStream interface {
	// Send sends a message, and blocks while the flow-control window is full. It does not retain
	// msg. io.EOF means that the other side has closed the stream; Recv then returns the cause.
	Send(msg []byte) error
	// Recv returns the next message, which is valid until the next call of Recv. io.EOF means that
	// the other side has sent its last message. For a caller it also means that the stream
	// succeeded.
	Recv() ([]byte, error)
	// CloseSend half-closes the stream. Only the client may call it.
	CloseSend() error
	// Close releases the stream, and cancels it if it is still open. Only the client may call it.
	Close()
}

// Stream is a typed bidirectional streaming method. The client sends In, and the server sends Out.
// Declare it once, like a Method.
//
//	var Ticks = rpc.NewStream[Subscribe, Tick]("market.Ticks")
//
// A stream has no deadline unless its context, rpc.Timeout or the method's default sets one.
type Stream[In, Out any] struct{ spec *Spec }

// NewStream declares a stream. The rules for names are those of NewMethod, and a stream and a
// method cannot share a name. NewStream panics in the same cases as NewMethod.
func NewStream[In, Out any](name string, opts ...MethodOption) Stream[In, Out] {
	s := typedSpec[In, Out](name, opts)
	rpcstate.OfSpec(s).Stream = true
	return Stream[In, Out]{spec: s}
}

// Name returns the stream's name.
func (m Stream[In, Out]) Name() string { return m.spec.name }

// Spec returns the stream's Spec.
func (m Stream[In, Out]) Spec() *Spec { return m.spec }

// Handle registers fn with r as the stream's handler. Streams run concurrently. The stream is
// closed when fn returns, and the client's Recv returns fn's error after the last message. fn's ctx
// is canceled when the client cancels or the deadline expires. Handle panics if r already serves
// the name.
func (m Stream[In, Out]) Handle(r Registrar, fn func(ctx context.Context, s *ServerStream[In, Out]) error) {
	err := r.Register(&Handler{Spec: m.spec, Serve: func(ctx context.Context, req any) (any, error) {
		raw := req.(RawStream)
		return nil, fn(ctx, &ServerStream[In, Out]{messages[Out, In]{raw: raw, out: &rpcstate.OfSpec(m.spec).Reply, in: &rpcstate.OfSpec(m.spec).Request, name: m.spec.name}})
	}})
	if err != nil {
		panic(err)
	}
}

// Open opens a stream and returns once the serving node has accepted it. An option sets the
// destination, as for Method.Call. ctx bounds the stream's whole lifetime. The caller must close
// the stream. Errors are *Error. A failure to open is retried like a call. An open stream does not
// follow its key to a new owner; see Follow.
func (m Stream[In, Out]) Open(ctx context.Context, c StreamCaller, opts ...CallOption) (*ClientStream[In, Out], error) {
	call := Call{Spec: m.spec}
	if err := call.apply(opts); err != nil {
		return nil, err
	}
	if call.Dest.many() {
		return nil, reject(InvalidArgument, "%s: a stream has one destination, not rpc.%s", m.spec.name, call.Dest.Kind)
	}
	if err := c.Open(ctx, &call); err != nil {
		return nil, AsError(err)
	}
	return &ClientStream[In, Out]{
		messages[In, Out]{raw: call.Stream, out: &rpcstate.OfSpec(m.spec).Request, in: &rpcstate.OfSpec(m.spec).Reply, name: m.spec.name}, call.Peer,
	}, nil
}

// messages is one endpoint of a stream: it encodes Send and decodes Recv. One goroutine may send
// while another receives.
type messages[Send, Recv any] struct {
	raw     RawStream
	out, in *rpcstate.Codec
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
		if b, err = m.out.Append(m.buf[:0], orZero(msg), rpcstate.Bounds(messageLimit(m.raw))); err != nil {
			e := AsError(err)
			if e.Code == ResourceExhausted {
				return Errorf(e.Code, "a message exceeds what one of the nodes accepts")
			}
			return Errorf(e.Code, "message of %s: %s", m.name, e.Message).After(e.RetryAfter)
		}
		if m.buf = b; cap(b) > maxReusedBuffer {
			m.buf = nil
		}
	}
	return streamError(m.raw.Send(b))
}

// messageLimit returns the size in bytes at which encoding a message is aborted, or 0 if raw has no
// limit. It is twice raw's limit, so that raw itself rejects and counts most oversized messages.
func messageLimit(raw RawStream) int {
	if r, ok := raw.(interface{ MaxMessage() int }); ok {
		return 2 * r.MaxMessage()
	}
	return 0
}

// maxReusedBuffer is the size in bytes of the largest encoding buffer that a stream keeps.
const maxReusedBuffer = 64 << 10

func (m *messages[Send, Recv]) recv() (*Recv, error) {
	b, err := m.raw.Recv()
	if err != nil {
		return nil, streamError(err)
	}
	if m.in.Raw {
		return any(m.slab.copy(b)).(*Recv), nil
	}
	v, err := m.in.Decode(b)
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

// ServerStream is the handler's side of a stream. One goroutine may send while another receives.
type ServerStream[In, Out any] struct{ m messages[Out, In] }

// Send sends a message, and blocks while the flow-control window is full. It does not retain msg.
// io.EOF means that the client has closed the stream. Other errors are *Error.
func (s *ServerStream[In, Out]) Send(msg *Out) error { return s.m.send(msg) }

// Recv returns the next message. It returns io.EOF after the caller's last one. Other errors are
// *Error.
func (s *ServerStream[In, Out]) Recv() (*In, error) { return s.m.recv() }

// All returns an iterator over the client's messages. If the stream fails, the last pair is a nil
// message and the error.
func (s *ServerStream[In, Out]) All() iter.Seq2[*In, error] { return s.m.all() }

// ClientStream is the caller's side of a stream. One goroutine may send while another receives.
type ClientStream[In, Out any] struct {
	m    messages[In, Out]
	peer string
}

// Send sends a message, and blocks while the flow-control window is full. It does not retain msg.
// io.EOF means that the server has closed the stream; Recv then returns the cause. Other errors are
// *Error.
func (s *ClientStream[In, Out]) Send(msg *In) error { return s.m.send(msg) }

// Recv returns the next message. io.EOF means that the stream has completed successfully. Other
// errors are *Error.
func (s *ClientStream[In, Out]) Recv() (*Out, error) { return s.m.recv() }

// All returns an iterator over the server's messages. If the stream fails, the last pair is a nil
// message and the error.
func (s *ClientStream[In, Out]) All() iter.Seq2[*Out, error] { return s.m.all() }

// CloseSend signals that the client will send no more messages. Recv still works.
func (s *ClientStream[In, Out]) CloseSend() error { return streamError(s.m.raw.CloseSend()) }

// Close releases the stream, and cancels it if it is still open. Call it once. It unblocks
// concurrent calls of Send and Recv.
func (s *ClientStream[In, Out]) Close() { s.m.raw.Close() }

// Peer returns the name of the node that serves the stream.
func (s *ClientStream[In, Out]) Peer() string { return s.peer }

const (
	slabBytes   = 4 << 10
	slabHeaders = 64
	// maxSlabMessage is the size in bytes of the largest message that is copied into a slab.
	maxSlabMessage = 256
)

// slab batches the allocations of small messages. A message that the application retains pins its
// whole slab: at most slabBytes plus the slice headers.
//
// Invariant: no two copies overlap, and none can grow into the next.
type slab struct {
	bytes   []byte
	headers [][]byte
}

// copy returns a pointer to a copy of b. The caller owns the copy.
func (s *slab) copy(b []byte) *[]byte {
	if len(b) > maxSlabMessage {
		return copyOf(b)
	}
	if cap(s.bytes)-len(s.bytes) < len(b) {
		s.bytes = make([]byte, 0, slabBytes)
	}
	if len(s.headers) == cap(s.headers) {
		s.headers = make([][]byte, 0, slabHeaders)
	}
	at := len(s.bytes)
	s.bytes = append(s.bytes, b...)
	s.headers = append(s.headers, s.bytes[at:len(s.bytes):len(s.bytes)])
	return &s.headers[len(s.headers)-1]
}
