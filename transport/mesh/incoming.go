package mesh

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
)

// Handler serves the calls that peers send.
type Handler interface {
	// ServeCall answers in with in.Reply, at most once. A one-way call gets no answer. ServeCall
	// runs on a goroutine of its own and may block, unless an Inliner says otherwise. in and
	// everything obtained from it are invalid once ServeCall has returned.
	ServeCall(in *Incoming)
}

// Inliner is a Handler that knows which calls never block. Such a call is served on the
// connection's reader, which saves the switch to another goroutine and back. Until the call
// returns, nothing else on that connection is read.
type Inliner interface {
	Handler
	// Inline reports whether serving in will never block. It runs on the reader, before ServeCall,
	// and may store its findings in in.Found.
	Inline(in *Incoming) bool
}

// Incoming is one call from a peer.
type Incoming struct {
	Method []byte    // the method's name
	Meta   *Meta     // the caller's metadata
	Body   []byte    // the encoded request, as the peer sent it
	Due    time.Time // the caller's deadline; zero: none
	// Arrived is when the call's first frame was read.
	Arrived time.Time
	Found   any // stored by the Handler, for this call or an earlier one
	// Scratch belongs to the Handler and is for inline calls. A value that one call stores may be
	// there for the next one on the same connection, or Scratch is nil.
	Scratch any

	conn *Conn
	id   uint64
	progress
	frame []byte
	parts *bodyAssembler
	head  wire.Header
	place *Place

	meta Meta // of the reply, for ReplyMeta

	ctx       *CallContext // under serving.mu until the call is done
	cancelled error        // the same
	stream    *Stream      // the same; nil: a call with one request and one reply
}

// progress says what has happened to a call.
type progress struct {
	oneWay  bool
	inline  bool
	replied bool
	started bool         // a goroutine runs it; under serving.mu
	own     bool         // ctx was made by Context, not by the Handler
	halves  atomic.Int32 // after Detach, who has yet to end the call: ServeCall and the Handler
}

// Context returns the call's context. It ends with the caller's deadline or cancel, with the
// connection, with Reply, or when ServeCall returns.
func (in *Incoming) Context() context.Context {
	if in.ctx == nil {
		in.Bind(new(CallContext))
		in.own = true
	}
	return in.ctx
}

// Bind makes ctx the call's context. ctx must be new. Bind lets a Handler embed the context in a
// larger value of its own. For an inline call, the Handler must end the context with Reset.
func (in *Incoming) Bind(ctx *CallContext) {
	ctx.due = in.Due
	if in.replied { // the reply ended the call, and nothing else can end ctx any more
		in.ctx = ctx
		ctx.end(context.Canceled)
		return
	}
	in.conn.inCalls.bind(in, ctx)
}

// Detach lets ServeCall return before the call has ended. A stream that waits for something then
// needs no goroutine. The Handler calls Finish once, after Reply, when nothing uses in any more. It
// is not for inline calls.
func (in *Incoming) Detach() { in.halves.Store(2) }

// Finish ends a call after Detach.
func (in *Incoming) Finish() { in.conn.served(in) }

// Inline reports whether the call runs on the connection's reader.
func (in *Incoming) Inline() bool { return in.inline }

// OneWay reports whether the caller expects no reply.
func (in *Incoming) OneWay() bool { return in.oneWay }

// Stream returns the stream that the peer opened with this call, or nil for a call with one request
// and one reply. Reply ends the stream. See Stream.Accept.
func (in *Incoming) Stream() *Stream { return in.stream }

// ConnValue returns a value that belongs to the Handler and that all calls of one connection share.
// It can store what the Handler knows of the peer.
func (in *Incoming) ConnValue() *atomic.Value { return &in.conn.value }

// PeerName returns the name in Peer, without copying the rest.
func (in *Incoming) PeerName() string { return in.conn.peer.Name }

// Peer returns the identity of the caller.
func (in *Incoming) Peer() Identity { return in.conn.peer }

// Reply answers the call. meta may be nil, and it is not kept. Reply does not use body after it has
// returned. For a long body, it returns only once the body is sent. If the answer exceeds the
// peer's limit, the caller gets CodeResourceExhausted instead. The same happens if the answer ends
// a stream and is longer than one chunk (wire.MaxInline). An error means that the connection ended
// first. A one-way call gets no answer; a refusal counts it as dropped.
func (in *Incoming) Reply(code uint64, meta *Meta, body []byte) error {
	if in.replied {
		return nil
	}
	if in.oneWay {
		if code != CodeOK && meta != nil && meta.Refused {
			in.conn.ep.DropOneWay(string(in.Method), string(meta.Message))
		}
		return nil
	}
	if len(body) > wire.MaxInline && !in.inline {
		in.Context() // sending ends with this context, and it is too late to create it afterwards
	}
	in.replied = true
	if in.stream != nil {
		in.stream.replied()
	}
	err := in.conn.reply(in, code, meta, body)
	if in.ctx != nil && !in.inline {
		in.ctx.end(context.Canceled) // the connection's end no longer reaches it
	}
	return err
}

// MaxReply returns the length of the longest reply that the peer accepts, in bytes.
func (in *Incoming) MaxReply() int { return in.conn.maxBody }

// ReplyMeta returns an empty meta for Reply without allocating. It belongs to the call and is valid
// until ServeCall returns.
func (in *Incoming) ReplyMeta() *Meta {
	in.meta = Meta{Partition: NoPartition}
	return &in.meta
}

func (ep *Endpoint) getIncoming(c *Conn) *Incoming {
	if in, ok := ep.calls.Get().(*Incoming); ok {
		in.conn = c
		return in
	}
	return &Incoming{conn: c}
}

func (ep *Endpoint) putIncoming(in *Incoming) {
	if cap(in.frame) > keepFrame {
		ep.buffers.put(in.frame)
		in.frame = nil
	}
	in.reset()
	in.conn, in.Scratch = nil, nil
	ep.calls.Put(in)
}

// reset prepares a call that has ended for reuse by the next one on its connection.
func (in *Incoming) reset() {
	unalias(&in.head)
	in.Method, in.Meta, in.Body, in.Due = nil, nil, nil, time.Time{}
	in.parts, in.ctx, in.cancelled, in.stream, in.place = nil, nil, nil, nil, nil
	in.oneWay, in.inline, in.replied, in.started, in.own = false, false, false, false, false
}
