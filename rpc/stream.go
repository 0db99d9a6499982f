package rpc

import (
	"context"
	"errors"
	"io"
	"iter"
	"slices"

	"github.com/meshnode/meshnode/internal/base/bufpool"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/transport/wire"
)

// RawStream carries the encoded messages of one stream. One goroutine may send while another
// receives. A RawStream may also have a method MaxMessage() int, which returns the maximum length
// of a message in bytes. Encoding stops early if a message is much longer.
type RawStream interface {
	// Send sends a message, and blocks while the flow-control window is full. It does not retain
	// msg. io.EOF means that the other side has closed the stream; Recv then returns the cause.
	Send(msg []byte) error
	// Recv returns the next message, which the receiver owns. io.EOF means that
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
	return Stream[In, Out]{typedSpec(name, typeOf[In](), typeOf[Out](), true, opts)}
}

// Spec returns the stream's Spec.
func (m Stream[In, Out]) Spec() *Spec { return m.spec }

// Handle registers fn with r as the stream's handler. Streams run concurrently. The stream is
// closed when fn returns, and the client's Recv returns fn's error after the last message. fn's ctx
// is canceled when the client cancels or the deadline expires. Handle panics if r already serves
// the name, or if fn is nil.
//
//go:noinline
func (m Stream[In, Out]) Handle(r Registrar, fn func(ctx context.Context, s *ServerStream[In, Out]) error) {
	m.spec.handle(r, fn == nil, func(ctx context.Context, req any) (any, error) {
		s := new(ServerStream[In, Out])
		s.side = streamSide{raw: req.(RawStream), out: &m.spec.reply, outSize: &rpcstate.OfSpec(m.spec).ReplySize, in: &m.spec.request, name: m.spec.name}
		if isFromJSON(ctx) {
			s.side.fromJSON = m.spec.RequestFrom(true)
		}
		return nil, fn(ctx, s)
	})
}

// isFromJSON reports whether the call that a handler serves has wire.Meta.FromJSON.
func isFromJSON(ctx context.Context) bool {
	info, ok := InfoFrom(ctx)
	return ok && rpcstate.OfInfo(info).FromJSON()
}

// Open opens a stream and returns once the serving node has accepted it. An option sets the
// destination, as for [Method.Call]. ctx bounds the stream's whole lifetime. The caller must close
// the stream. Errors are *Error. A failure to open is retried like a call. An open stream does not
// follow its key to a new owner; see [Stream.Follow].
func (m Stream[In, Out]) Open(ctx context.Context, c Caller, opts ...CallOption) (*ClientStream[In, Out], error) {
	s := new(ClientStream[In, Out])
	if err := s.side.open(ctx, c, m.spec, opts, nil); err != nil {
		return nil, err
	}
	return s, nil
}

// open makes m the caller's side of a new stream. streak is nil unless Follow opens it.
func (m *streamSide) open(ctx context.Context, c Caller, spec *Spec, opts []CallOption, streak *rpcstate.CrashStreak) error {
	call := Call{Spec: spec}
	rpcstate.OfCall(&call).Streak = streak
	if err := call.apply(opOpen, opts); err != nil {
		return err
	} else if c == nil {
		return call.errNoCaller(ctx)
	}
	if err := c.Invoke(ctx, &call); err != nil {
		return AsError(err)
	}
	*m = streamSide{raw: call.Stream, out: &spec.request, outSize: &rpcstate.OfSpec(spec).RequestSize, in: &spec.reply, name: spec.name}
	return nil
}

// StreamSide has the methods that both sides of a stream share. One goroutine may send while
// another receives.
type StreamSide[Send, Recv any] struct{ side streamSide }

// streamSide is a StreamSide without its type parameters.
type streamSide struct {
	raw     RawStream
	out, in *Codec
	name    string
	outSize *bufpool.Hint
	slab    slab // used by the receiving goroutine
	// fromJSON decodes the messages that have the mark of wire.MarkFromJSON. It is nil if the sender sets no marks.
	fromJSON *Codec
}

// Send sends a message, and blocks while the flow-control window is full. It does not retain msg.
// io.EOF means that the other side has closed the stream; a client's Recv then returns the cause.
// Other errors are *Error.
func (m *StreamSide[Send, Recv]) Send(msg *Send) error {
	return m.side.send(msg)
}

func (m *streamSide) send(msg any) error {
	msg = m.out.orZero(msg)
	if raw, ok := msg.(*[]byte); ok {
		return streamError(m.raw.Send(*raw))
	}
	b, err := m.outSize.Fill(func(dst []byte) ([]byte, error) { return m.out.append(dst, msg, boundsOf(messageLimit(m.raw))) })
	if err != nil {
		e := AsError(err)
		if e.Code == ResourceExhausted {
			return Errorf(e.Code, "a message exceeds the size limit of the sender or the receiver")
		}
		return Errorf(e.Code, "message of %s: %s", m.name, e.Message).After(e.RetryAfter)
	}
	defer bufpool.Put(b)
	return streamError(m.raw.Send(slices.Clip(b))) // An interceptor must not see the pooled capacity.
}

// messageLimit returns the size in bytes at which encoding a message is aborted, or 0 if raw has no
// limit. It is twice raw's limit, so that raw itself rejects and counts most oversized messages.
func messageLimit(raw RawStream) int {
	if r, ok := raw.(interface{ MaxMessage() int }); ok {
		return 2 * r.MaxMessage()
	}
	return 0
}

// Recv returns the next message, or io.EOF after the last one. For a client, io.EOF also means that the
// stream has succeeded. Other errors are *Error.
func (m *StreamSide[Send, Recv]) Recv() (*Recv, error) {
	untyped, err := m.side.recv()
	msg, _ := untyped.(*Recv)
	return msg, err
}

func (m *streamSide) recv() (any, error) {
	if borrower, ok := m.raw.(rpcstate.Borrower); ok {
		b, err := borrower.RecvBorrowed()
		if err != nil {
			return nil, streamError(err)
		}
		defer b.Release()
		return m.decode(b)
	}
	b, err := m.raw.Recv()
	if err != nil {
		return nil, streamError(err)
	}
	return m.decode(b)
}

func (m *streamSide) decode(b []byte) (any, error) {
	codec := m.in
	if m.fromJSON != nil && wire.IsMarkedFromJSON(b) {
		codec = m.fromJSON
	} else if codec.raw {
		return m.slab.copy(b), nil
	}
	v, err := codec.Decode(b)
	if err != nil {
		return nil, Errorf(InvalidArgument, "message of %s: %v", m.name, err)
	}
	return v, nil
}

// All returns an iterator over the other side's messages. If the stream fails, the last pair is a nil
// message and the error.
//
//go:noinline
func (m *StreamSide[Send, Recv]) All() iter.Seq2[*Recv, error] {
	return func(yield func(*Recv, error) bool) {
		for {
			msg, err := m.Recv()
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

// ServerStream is the handler's side of a stream.
type ServerStream[In, Out any] struct{ StreamSide[Out, In] }

// ClientStream is the caller's side of a stream.
type ClientStream[In, Out any] struct{ StreamSide[In, Out] }

// CloseSend signals that the client will send no more messages. Recv still works.
func (s *ClientStream[In, Out]) CloseSend() error { return s.side.closeSend() }

func (m *streamSide) closeSend() error { return streamError(m.raw.CloseSend()) }

// Close releases the stream, and cancels it if it is still open. Call it once. It unblocks
// concurrent calls of Send and Recv.
func (s *ClientStream[In, Out]) Close() { s.side.raw.Close() }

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
