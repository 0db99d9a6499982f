package node

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/rpc"
)

// Open opens a stream. It implements rpc.StreamCaller. Use the methods of rpc.Stream instead.
func (n *Node) Open(ctx context.Context, call *rpc.Call) error { return n.Invoke(ctx, call) }

// openAt opens the stream at one peer, as exchange does for a call. A reply means that the peer
// refuses it.
func (cc *clientCall) openAt(ctx context.Context, conn *mesh.Conn, peer string, req *mesh.Request) (*mesh.Reply, error) {
	if req.Accept = time.Until(cc.due); req.Accept <= 0 {
		return nil, errLate
	}
	if cc.endless {
		req.Deadline, req.Left = time.Time{}, 0
	}
	s, refusal, err := conn.Open(ctx, req)
	if err != nil || refusal != nil {
		return refusal, err
	}
	dispatch.SetPeer(cc.call, peer)
	cc.call.Stream = openedAt(s, cc.call.Spec)
	return nil, nil
}

// openedStream is the caller's end of a stream, wherever the stream is served.
type openedStream struct {
	spec   *rpc.Spec
	raw    rawStream
	status func() error // returns how the stream ended, after io.EOF; nil: without an error
}

// rawStream is a *mesh.Stream or the caller's end of a pipe.
type rawStream interface {
	Send(msg []byte) error
	Recv() ([]byte, error)
	CloseSend() error
	Close()
	MaxMessage() int
}

// Send implements rpc.RawStream.
func (s *openedStream) Send(msg []byte) error {
	return brokenStream(s.spec, sendError(s.raw.Send(msg)))
}

// brokenStream returns the caller's error for a stream that its handler has not ended.
func brokenStream(spec *rpc.Spec, err error) error {
	if e, ok := err.(*rpc.Error); ok {
		return onlyOnce(spec, e)
	}
	return err
}

// Recv implements rpc.RawStream.
func (s *openedStream) Recv() ([]byte, error) {
	msg, err := s.raw.Recv()
	if err != io.EOF {
		return msg, brokenStream(s.spec, recvError(err))
	}
	if err := s.status(); err != nil {
		return nil, err
	}
	return nil, io.EOF
}

// MaxMessage returns how many bytes a message may have.
func (s *openedStream) MaxMessage() int { return s.raw.MaxMessage() }

// CloseSend implements rpc.RawStream.
func (s *openedStream) CloseSend() error { return s.raw.CloseSend() }

// Close implements rpc.RawStream.
func (s *openedStream) Close() { s.raw.Close() }

// openedAt returns the caller's end of a stream that a peer serves.
func openedAt(s *mesh.Stream, spec *rpc.Spec) *openedStream {
	return &openedStream{spec: spec, raw: s, status: func() error {
		status, err := s.Status()
		switch {
		case err != nil:
			return brokenStream(spec, recvError(err))
		case status.Code != mesh.CodeOK:
			return errorOf(status)
		}
		return nil
	}}
}

// servedStream is the handler's end of a stream.
type servedStream struct {
	goOn leftOpen // set by a handler whose stream goes on after it has returned
	raw  interface {
		Send(msg []byte) error
		Recv() ([]byte, error)
		MaxMessage() int
	}
}

// rest returns how the stream goes on after its handler has returned, or nil if it is over.
func (s *servedStream) rest(reply any, e *rpc.Error) leftOpen {
	if goOn, open := reply.(leftOpen); open {
		return goOn
	}
	if e != nil {
		return nil
	}
	return s.goOn
}

// MaxMessage returns how many bytes a message may have.
func (s *servedStream) MaxMessage() int { return s.raw.MaxMessage() }

// Send implements rpc.RawStream.
func (s *servedStream) Send(msg []byte) error { return sendError(s.raw.Send(msg)) }

// Recv implements rpc.RawStream.
func (s *servedStream) Recv() ([]byte, error) {
	msg, err := s.raw.Recv()
	return msg, recvError(err)
}

// CloseSend implements rpc.RawStream. It does nothing, because a server ends by returning.
func (s *servedStream) CloseSend() error { return nil }

// Close implements rpc.RawStream.
func (s *servedStream) Close() {}

// sendError converts a transport's error into one of package rpc.
func sendError(err error) error {
	switch err {
	case nil:
		return nil
	case mesh.ErrStreamEnded:
		return io.EOF
	case mesh.ErrSendClosed:
		return rpc.Errorf(rpc.FailedPrecondition, "a message was sent behind CloseSend")
	}
	return recvError(err)
}

func recvError(err error) error {
	switch {
	case err == nil || err == io.EOF:
		return err
	case err == mesh.ErrBodyTooLarge:
		return rpc.Errorf(rpc.ResourceExhausted, "a message exceeds what one of the nodes accepts")
	case err == mesh.ErrStreamEnded: // this side closed it, or its handler returned
		return rpc.Errorf(rpc.Canceled, "this side has ended the stream")
	case errors.Is(err, mesh.ErrStopped):
		return rpc.Errorf(rpc.Unavailable, "this node stopped before the stream had ended")
	case errors.Is(err, mesh.ErrShutdown):
		return rpc.Errorf(rpc.Unavailable, "the other node stopped before the stream had ended")
	case errors.Is(err, context.DeadlineExceeded):
		return errStreamLate()
	case errors.Is(err, context.Canceled):
		return rpc.Errorf(rpc.Canceled, "the stream was canceled")
	}
	return rpc.Errorf(rpc.Unavailable, "%v", err)
}

// localStream opens a stream to this node itself.
func (cc *clientCall) localStream(ctx context.Context, key info, h *handler) error {
	n := cc.calling
	g := n.enter()
	if g == nil {
		return cc.stopped()
	}
	if ctx.Err() != nil || !time.Now().Before(cc.due) {
		g.leave()
		return cc.over(ctx)
	}
	n.stats.add(LocalCalls)
	cc.reached = true
	hctx := new(servedContext)
	due, bounded, cancel := time.Time{}, ctx, context.CancelFunc(func() {})
	if !cc.endless {
		due = cc.due
		bounded, cancel = context.WithDeadline(ctx, due)
	}
	hctx.init(cc, key, due)
	p := mesh.NewPipe(n.endpoint.Limits(), hctx.call.End)
	ends := []func() bool{
		context.AfterFunc(bounded, func() { p.Abort(bounded.Err()) }),
		context.AfterFunc(n.ctx, func() { p.Cut(mesh.ErrStopped) }),
	}
	way := cc.permit
	cc.permit = handoff.Permit{}
	forget := way.OnClose(func() {
		p.End(errStreamMoved(h.Spec.Name(), key.partition))
		hctx.call.End(context.Canceled)
	})
	go func() {
		end := func(e *rpc.Error) {
			defer g.leave()
			forget()
			way.Release()
			var status error
			if e = endOfStream(hctx, e); e != nil {
				status = carried(e, min(n.bodies.limit, mesh.MaxStreamDetail))
			}
			p.End(status)
			hctx.call.End(context.Canceled)
			for _, stop := range ends { // an ended stream keeps nothing of its contexts
				stop()
			}
			cancel()
		}
		served := &servedStream{raw: p.Server()}
		n.serving.run(hctx, h, served, func(reply any, e *rpc.Error) {
			if goOn := served.rest(reply, e); goOn != nil {
				goOn(hctx, func(err error) { end(streamFailure(err)) })
				return
			}
			end(e)
		})
	}()
	dispatch.SetPeer(cc.call, n.cfg.Name)
	cc.call.Stream = &openedStream{spec: cc.call.Spec, raw: p.Caller(), status: p.Status}
	return nil
}

// serveStream serves a stream that a peer opened.
func (s *serving) serveStream(in *mesh.Incoming, h *handler, key info) {
	ctx := s.contextOf(in, h, &key)
	g := s.enter()
	stream := in.Stream()
	stream.Accept()
	var moved atomic.Bool
	forget := key.permit.OnClose(func() {
		moved.Store(true)
		ctx.call.End(context.Canceled)
	})
	end := func(e *rpc.Error) {
		forget()
		key.permit.Release()
		if moved.Load() {
			e = errStreamMoved(h.Spec.Name(), key.partition)
		}
		if e = endOfStream(ctx, e); e == nil {
			_ = in.Reply(mesh.CodeOK, nil, nil)
		} else {
			_ = in.Reply(uint64(e.Code), failure(key, e), e.Detail)
		}
		if g != nil {
			g.leave()
		}
	}
	served := &servedStream{raw: stream}
	s.run(ctx, h, served, func(reply any, e *rpc.Error) {
		goOn := served.rest(reply, e)
		if goOn == nil {
			end(e)
			return
		}
		in.Detach()
		goOn(ctx, func(err error) {
			end(streamFailure(err))
			in.Finish()
		})
	})
}

// streamFailure returns the error with which a stream ends that was left open, or nil.
func streamFailure(err error) *rpc.Error {
	if err == nil {
		return nil
	}
	return rpc.AsError(err)
}

// endOfStream returns how a stream ends whose handler has returned e. A handler that returns nil
// after the deadline may have been cut short, and its end can arrive before the caller's own timer
// fires. The caller must not take that for a complete stream.
func endOfStream(ctx context.Context, e *rpc.Error) *rpc.Error {
	if e == nil && ctx.Err() == context.DeadlineExceeded {
		return errStreamLate()
	}
	return e
}

// errStreamLate is how a stream ends at its deadline.
func errStreamLate() *rpc.Error {
	return rpc.Errorf(rpc.DeadlineExceeded, "the stream did not end within its deadline")
}

// errStreamMoved is how a stream ends whose key moves to another node.
func errStreamMoved(method string, partition uint32) *rpc.Error {
	return rpc.Errorf(rpc.Unavailable, "%s: the key (partition %d) moves to another node; open the stream again", method, partition)
}

// openBy opens a stream on the connection that there is, or a new one.
func (c *Client) openBy(ctx context.Context, req *mesh.Request) (*mesh.Conn, *mesh.Stream, *mesh.Reply, error) {
	due := time.Now().Add(req.Accept)
	if !req.Deadline.IsZero() && req.Deadline.Before(due) {
		due = req.Deadline
	}
	conn, err := c.connect(ctx, due)
	if err != nil {
		return nil, nil, nil, err
	}
	s, refused, err := conn.Open(ctx, req)
	return conn, s, refused, err
}

// Open implements rpc.StreamCaller.
func (c *Client) Open(ctx context.Context, call *rpc.Call) error { return c.Invoke(ctx, call) }

func (c *Client) open(ctx context.Context, call *rpc.Call) error {
	if err := checkOwn(call); err != nil {
		return err
	}
	if call.Dest.Kind != rpc.ToAny {
		return c.openDirect(ctx, call)
	}
	due, _, _ := dueOf(ctx, call, 0, c.started)
	req := mesh.Request{Method: call.Spec.Name(), Deadline: due, Accept: c.timeout, Meta: ownMeta(ctx, call)}
	conn, s, refused, err := c.openBy(ctx, &req)
	if c.retired(ctx, conn, err) {
		conn, s, refused, err = c.openBy(ctx, &req)
	}
	if err != nil {
		return failedAt(ctx, call, err)
	}
	dispatch.SetPeer(call, conn.Peer().Name)
	if refused != nil {
		defer refused.Release()
		if !refused.Meta.Refused {
			call.Internal.MarkReached()
		}
		return errorOf(refused)
	}
	call.Internal.MarkReached()
	call.Stream = openedAt(s, call.Spec)
	return nil
}

// openDirect opens a stream to a key or a peer. The home carries no streams, so the client waits
// until it knows the members.
func (c *Client) openDirect(ctx context.Context, call *rpc.Call) error {
	if c.homeOnly {
		return rpc.Errorf(rpc.InvalidArgument, "%s: a client with HomeOnly streams with the node that it is connected to, not by rpc.%s", call.Spec.Name(), call.Dest.Kind)
	}
	if err := c.awaitMembers(ctx, c.timeout); err != nil {
		if refused := context.Cause(c.watching); refused != nil {
			return rpc.Errorf(rpc.CodeOf(refused), "%s: a client needs %s for streams by rpc.%s: %v", call.Spec.Name(), Watch.Name(), call.Dest.Kind, refused)
		}
		if ctx.Err() != nil {
			return endOf(ctx, call)
		}
		return rpc.Errorf(rpc.DeadlineExceeded, "no answer to %s within the deadline", call.Spec.Name())
	}
	_, err := c.n.attempt(ctx, call)
	return err
}
