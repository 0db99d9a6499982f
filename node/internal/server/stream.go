package server

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// servedStream is the handler's end of a stream.
type servedStream struct {
	goOn Detached // set by a handler whose stream goes on after it has returned
	raw  interface {
		Send(msg []byte) error
		Recv() ([]byte, error)
		MaxMessage() int
	}
}

// rest returns how the stream goes on after its handler has returned, or nil if it is over.
func (s *servedStream) rest(reply any, e *rpc.Error) Detached {
	if goOn, open := reply.(Detached); open {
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
func (s *servedStream) Send(msg []byte) error { return rpcwire.SendError(s.raw.Send(msg)) }

// Recv implements rpc.RawStream.
func (s *servedStream) Recv() ([]byte, error) {
	msg, err := s.raw.Recv()
	return msg, rpcwire.RecvError(err)
}

// CloseSend implements rpc.RawStream. It does nothing, because a server ends by returning.
func (s *servedStream) CloseSend() error { return nil }

// Close implements rpc.RawStream.
func (s *servedStream) Close() {}

// serveStream serves a stream that a peer opened.
func (s *Server) serveStream(in *mesh.Incoming, h *handler, key Key) {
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
			e = errStreamMoved(h.Spec.Name(), key.Partition)
		}
		if e = endOfStream(ctx, e); e == nil {
			_ = in.Reply(mesh.CodeOK, nil, nil)
		} else {
			_ = in.Reply(uint64(e.Code), failure(key, e), e.Detail)
		}
		if g != nil {
			g.Leave()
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
		return rpcwire.StreamTimeout()
	}
	return e
}

// errStreamMoved is how a stream ends whose key moves to another node.
func errStreamMoved(method string, partition uint32) *rpc.Error {
	return rpc.Errorf(rpc.Unavailable, "%s: the key (partition %d) moves to another node; open the stream again", method, partition)
}

// Detached is what the handler of a stream returns to the node if the stream goes on without a
// goroutine. The node then calls it with the context of the stream, and with the function that ends
// the stream.
type Detached func(ctx context.Context, end func(error))

// Detach returns what the handler of a stream must return, so that the stream continues without a
// goroutine. stream is the handler's request.
func Detach(stream any, resume Detached) any {
	if s, own := stream.(*servedStream); own {
		s.goOn = resume // interceptors may drop the reply, because streams have none
		return nil
	}
	return resume
}

// openLocal opens a stream that this node serves for itself.
func (s *Server) openLocal(ctx context.Context, req *LocalRequest, h *handler) LocalResult {
	running, notStarted := s.startLocal(ctx, time.Until(req.Deadline))
	if running == nil {
		return notStarted
	}
	hctx, key := new(servedContext), req.Key
	due, bounded, cancel := time.Time{}, ctx, context.CancelFunc(func() {})
	if !req.Endless {
		due = req.Deadline
		bounded, cancel = context.WithDeadline(ctx, due)
	}
	s.initContext(hctx, req, due)
	p := mesh.NewPipe(s.router.Endpoint.Limits(), hctx.call.End)
	stopAbort := context.AfterFunc(bounded, func() { p.Abort(bounded.Err()) })
	stopCut := context.AfterFunc(s.ctx, func() { p.Cut(mesh.ErrStopped) })
	req.Key.permit = handoff.Permit{}
	forget := key.permit.OnClose(func() {
		p.End(errStreamMoved(h.Spec.Name(), key.Partition))
		hctx.call.End(context.Canceled)
	})
	end := func(e *rpc.Error) {
		defer running.Leave()
		forget()
		key.permit.Release()
		var status error
		if e = endOfStream(hctx, e); e != nil {
			status = carried(e, min(s.codec.Limit, mesh.MaxStreamDetail))
		}
		p.End(status)
		hctx.call.End(context.Canceled)
		stopAbort() // a closed stream must not keep its contexts alive
		stopCut()
		cancel()
	}
	served := &servedStream{raw: p.Server()}
	go s.run(hctx, h, served, func(reply any, e *rpc.Error) {
		if goOn := served.rest(reply, e); goOn != nil {
			goOn(hctx, func(err error) { end(streamFailure(err)) })
			return
		}
		end(e)
	})
	req.Call.Stream = rpcwire.LocalStream(p, req.Call.Spec)
	return LocalResult{Outcome: Accepted}
}
