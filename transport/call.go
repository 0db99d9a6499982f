package transport

import (
	"context"
	"crypto/x509"
	"net"
	"time"

	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/wire"
)

// Request is an outbound call. Call, Open and Notify neither retain nor modify it.
type Request struct {
	Method   string
	Meta     wire.Meta
	Body     []byte
	Deadline time.Time // zero: none. Enforced locally, and sent to the peer as a timeout
	// Into, if not nil, is the buffer for the reply's body. The slice is overwritten and grown as needed.
	Into *[]byte
	// AcceptTimeout limits how long Open waits for the peer to accept the stream. If it is 0, only
	// the stream's deadline applies.
	AcceptTimeout time.Duration
}

func (r *Request) inner() *mux.Request {
	return &mux.Request{Method: r.Method, Meta: r.Meta, Body: r.Body, Deadline: r.Deadline, Into: r.Into, AcceptTimeout: r.AcceptTimeout}
}

// CodeOK is the code of a successful reply.
const CodeOK = 0

// Reply is the response to a call. The caller owns its fields:
//
//	Code uint64 // CodeOK, or an error code
//	Meta *wire.Meta
//	Body []byte
type Reply mux.Reply

// Release does nothing, because a Reply holds no pooled memory. You need not call it.
func (r *Reply) Release() {}

// takeReply exchanges a pooled reply, which may be nil, for one that the caller owns.
func takeReply(pooled *mux.Reply) *Reply {
	if pooled == nil {
		return nil
	}
	defer pooled.Release()
	return (*Reply)(pooled.Detach())
}

// Identity is the identity of a peer, from its hello and, with TLS, from its certificate.
type Identity struct {
	Name     string // empty: a client, not a member
	Cluster  string
	Boot     uint64 // distinguishes successive processes with the same name
	Subject  string // Name or, for a client, the name in its certificate; empty: none
	Role     string // from the certificate; see certs.Role and TLSConfig
	Verified bool   // authenticated by TLS
}

// Conn is one connection to one peer, for calls and streams in both directions.
type Conn mux.Conn

// Call sends req and waits for the reply. If req.Deadline passes or ctx is done first, it sends the
// peer a cancel frame. The handler sees only req.Deadline in advance, not the deadline of ctx.
//
// A reply with a non-zero code is not an error. The error is a *CallError, context.DeadlineExceeded
// or ctx.Err(). The last two are wrapped in an unsent *CallError if req was not fully queued.
func (c *Conn) Call(ctx context.Context, req *Request) (*Reply, error) {
	reply, err := (*mux.Conn)(c).Call(ctx, req.inner())
	return takeReply(reply), err
}

// Notify queues a one-way call, which is neither answered nor acknowledged. An error means that it
// was not sent; nil does not mean that it arrived. The body is limited to MaxOneWay bytes.
func (c *Conn) Notify(req *Request) error { return (*mux.Conn)(c).Notify(req.inner()) }

// Open opens a stream and waits until the peer accepts or rejects it. On rejection it returns a nil
// stream and a Reply with a non-zero Code. ctx and req.Deadline apply to the stream's whole
// lifetime. req.Body must fit into one frame. Errors are those of Call.
func (c *Conn) Open(ctx context.Context, req *Request) (*Stream, *Reply, error) {
	stream, refusal, err := (*mux.Conn)(c).Open(ctx, req.inner())
	return (*Stream)(stream), takeReply(refusal), err
}

// Peer returns the identity of the other side.
func (c *Conn) Peer() Identity { return Identity((*mux.Conn)(c).Peer()) }

// RemoteAddr returns the address of the other side.
func (c *Conn) RemoteAddr() net.Addr { return (*mux.Conn)(c).RemoteAddr() }

// Certificates returns the peer's certificate chain, leaf first, or nil without TLS. The caller
// must not modify it.
func (c *Conn) Certificates() []*x509.Certificate { return (*mux.Conn)(c).Certificates() }

// MaxBody returns the maximum length, in bytes, of a request on the connection and of a message of
// a stream.
func (c *Conn) MaxBody() int { return (*mux.Conn)(c).MaxBody() }

// Close closes the connection immediately. Pending calls fail with a *CallError, and the contexts
// of inbound calls are canceled.
func (c *Conn) Close() { (*mux.Conn)(c).Close() }

// Stream is a call with many messages in each direction. One goroutine may send while another
// receives. Neither half is safe for concurrent use.
type Stream mux.Stream

// Accept acknowledges the stream, so that the caller's Open returns. The server's first Send or Recv
// does that too, and a Reply before it rejects the stream. On the caller's side, Accept does nothing.
func (s *Stream) Accept() { (*mux.Stream)(s).Accept() }

// Send sends a message, and blocks while the peer's window is full. It does not retain msg. Errors
// include [ErrStreamEnded] (Recv returns the reason), [ErrSendClosed], [ErrBodyTooLarge], [ErrStalled],
// [ErrClosed] and context errors. After a partly sent message, every Send fails.
func (s *Stream) Send(msg []byte) error { return (*mux.Stream)(s).Send(msg) }

// Recv returns the next message, which the receiver owns.
//
// io.EOF means that the peer has sent its last message. On the caller's side, Status then returns
// the result. On the server's side, io.ErrUnexpectedEOF means that the caller stopped in the middle
// of a message.
func (s *Stream) Recv() ([]byte, error) { return (*mux.Stream)(s).RecvOwned() }

// CloseSend half-closes the caller's side of the stream. On the server's side it does nothing,
// because the reply closes that direction.
func (s *Stream) CloseSend() error { return (*mux.Stream)(s).CloseSend() }

// Status returns the stream's final reply. It fails unless this is
// the caller's side, and Recv has returned io.EOF.
func (s *Stream) Status() (*Reply, error) {
	reply, err := (*mux.Stream)(s).Status()
	if err != nil {
		return nil, err
	}
	return (*Reply)(reply.Detach()), nil
}

// MaxMessage returns the largest size of a message to the peer, in bytes.
func (s *Stream) MaxMessage() int { return (*mux.Stream)(s).MaxMessage() }

// Close releases the caller's side of the stream, and cancels the stream if it is still open. It
// unblocks Send and Recv, and later calls of these fail. Close must be called, and is idempotent.
func (s *Stream) Close() { (*mux.Stream)(s).Close() }
