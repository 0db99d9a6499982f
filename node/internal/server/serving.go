package server

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"time"

	"github.com/meshnode/meshnode/internal/codec/mprpc"
	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/node/internal/inflight"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// enter counts a handler that begins to run. It returns nil once the node has shut its last gate.
func (s *Server) enter() *inflight.Counter {
	for {
		g := s.running.Load()
		if g.Enter() {
			return g
		}
		if s.running.Load() == g {
			return nil
		}
	}
}

// DrainHandlers returns a channel that is closed when every handler that runs now has returned.
// Others may begin meanwhile, behind a new gate.
func (s *Server) DrainHandlers() <-chan struct{} { return s.running.Swap(inflight.New()).Close() }

// All code of the program runs behind a guard, on whatever goroutine: handlers, interceptors,
// hooks, and the methods of the errors and values that they return. The guard turns every error
// into an *rpc.Error, so nothing behind it calls the program's code again.

// handle runs a handler behind the server interceptors. The caller provides the guard.
func (s *Server) handle(ctx handlerContext, h *handler, req any) (any, error) {
	if h.intercepted {
		runs := ctx.Value(execution.RunsKey{}).(*execution.Runs)
		runs.Open() // inline calls share their context
		defer runs.Close(func() { execution.CancelCall(ctx) })
	}
	reply, err := dispatch.ChainServer(ctx, s.cfg.Interceptors, ctx.about(), h.Handler, req)
	if err == context.DeadlineExceeded || err == context.Canceled {
		// As it is, the caller would take it for the end of its own patience.
		err = dispatch.HandlerError(ctx, err)
	}
	return reply, err
}

// run runs a handler, and then calls then with the outcome, as protect does.
func (s *Server) run(ctx handlerContext, h *handler, req any, then func(reply any, e *rpc.Error)) {
	var watch watch
	watch.begin(s, h, ctx.about())
	s.guard.Protect(ctx.about(), func() (any, error) { return s.handle(ctx, h, req) }, func(reply any, e *rpc.Error) {
		watch.stop(e)
		then(reply, e)
	})
}

func cut(text string) string { return text[:min(len(text), execution.MaxText)] }

// refusal returns the metadata of a reply that comes from the node itself instead of a handler. It
// says that nothing was executed. A handler may fail with the same codes, but its answer does not
// say that.
func (s *Server) refusal(v *routing.View, format string, args ...any) *wire.Meta {
	m := said(format, args...)
	m.Fingerprint, m.Refused = uint64(v.Table.Fingerprint()), true
	return m
}

// said returns the metadata of a reply with a message.
func said(format string, args ...any) *wire.Meta {
	return &wire.Meta{Partition: wire.NoPartition, Message: []byte(cut(fmt.Sprintf(format, args...)))}
}

// failure returns the metadata for a handler's error.
func failure(key Key, e *rpc.Error) *wire.Meta {
	return &wire.Meta{
		Partition: wire.NoPartition, Message: []byte(e.Message), Takeover: key.Takeover, Pushback: dispatch.Pushback(e),
	}
}

// Spec returns the spec of a method that this node serves, or nil.
func (s *Server) Spec(method string) *rpc.Spec {
	if h := s.handlers.find(method); h != nil {
		return h.Spec
	}
	return nil
}

// untyped reports whether this node serves a method as part of a whole service.
func (s *Server) untyped(method string) bool {
	h := s.handlers.find(method)
	return h != nil && h.made
}

// MsgpackRPCHandler returns the function that serves streams of MessagePack-RPC clients.
func (s *Server) MsgpackRPCHandler() func(net.Conn) {
	return func(nc net.Conn) {
		who := mprpc.Client{Until: mesh.CertificateExpiry(nc), MayServe: sameHost(nc.LocalAddr(), nc.RemoteAddr())}
		id := mesh.CertificateIdentity(nc)
		who.Identity = rpc.Identity{Name: id.Subject, Verified: id.Verified, Role: routing.DirectRole(id.Verified, id.Role)}
		s.Gateway.ServeConn(nc, who)
	}
}

// service is a call from a peer while it is served.
//
// Invariant: end runs exactly once, whatever the program's code in work does. So the call is always
// answered, and its resources are released.
type service struct {
	server *Server
	in     *mesh.Incoming
	h      *handler
	key    Key
	ticket ticket
	ctx    *servedContext

	began  bool // the request is decoded, so the handler or an interceptor may have run
	watch  watch
	body   []byte  // the encoded reply
	buffer *[]byte // holds body, and is recycled; may be nil
}

// work does everything that may run the program's code: it decodes the request, runs the handler
// and encodes the reply.
func (s *service) work() (any, error) {
	req, err := s.server.requestOf(s.h.Spec, s.in)
	if err != nil {
		return nil, err
	}
	s.began = true
	s.watch.begin(s.server, s.h, &s.ctx.Info)
	reply, err := s.server.handle(s.ctx, s.h, req)
	if err != nil || s.in.OneWay() {
		return nil, err
	}
	if body, ok := reply.(*[]byte); ok && body != nil && s.h.Spec.Internal.Reply.Raw {
		if s.body = *body; s.ctx.Info.Internal.HasCompleter() { // it may change once the call has ended
			s.body = bytes.Clone(s.body)
		}
		return nil, nil
	}
	s.buffer = s.server.codec.Buffer()
	if s.body, err = s.h.Spec.Internal.Reply.Encode((*s.buffer)[:0], reply, s.server.codec.EncodeLimit()); err != nil {
		return nil, s.server.unencodable(s.h, err)
	}
	*s.buffer = s.body
	return nil, nil
}

// end answers the call, however work ended, and releases its resources.
func (s *service) end(_ any, e *rpc.Error) {
	n, in := s.server, s.in
	s.ctx.Info.Internal.Complete()
	s.key.permit.Release()
	if s.began {
		s.watch.stop(e)
	} else {
		n.stats.Add(stats.BadBodies)
	}
	n.release(s.ctx, s.ticket, e)
	switch {
	case in.OneWay():
		if e != nil {
			n.failedOneWay(s.ctx, s.began, e)
		}
	case !s.began:
		refusal := n.refusal(n.router.View(), "request of %s: %s", s.h.Spec.Name(), e.Message)
		_ = in.Reply(uint64(e.Code), refusal, nil)
	case e != nil && s.ctx.Info.Internal.Refused():
		_ = in.Reply(uint64(rpc.NotOwner), n.refusal(n.router.View(), "%s", e.Message), nil)
	case e != nil:
		meta := failure(s.key, e)
		meta.Effect = uint8(s.ctx.Info.Internal.FailureEffect(s.h.Effect))
		_ = in.Reply(uint64(e.Code), meta, e.Detail)
	default:
		n.replyBody(in, s.h, &s.key, s.body)
	}
	if s.buffer != nil {
		n.codec.Recycle(s.buffer)
	}
	if in.Inline() { // the context ends with the handler
		late := s.h.intercepted && (e != nil || s.ctx.Runs.Abandoned()) // next may yet be called
		if s.ctx.call.Reset() && !late {
			s.ctx.Info.Metadata = nil
			s.ctx.Info.SetKey("")
		} else { // another goroutine may still use the context
			in.Scratch = nil
		}
	}
}

// watch times one run of a handler. It does not time inline handlers, which take less time than
// reading the clock.
type watch struct {
	server *Server
	h      *handler
	start  time.Duration
	trace  string // of the call, if that is sampled
}

func (w *watch) begin(s *Server, h *handler, about *rpc.Info) {
	w.server, w.h = s, h
	if !h.Spec.Internal.Inline {
		w.start, w.trace = s.router.Now(), stats.TraceOf(about.Metadata)
	}
}

// stop counts the call by its outcome.
func (w *watch) stop(e *rpc.Error) {
	if !w.h.Spec.Internal.Inline {
		took := w.server.router.Now() - w.start
		w.h.stats.Running.Observe(took)
		if w.trace != "" {
			w.h.stats.Running.SetExemplar(took, w.trace, time.Now())
		}
	}
	code := rpc.OK
	if e != nil {
		code = e.Code
	}
	w.h.stats.Served.Add(code)
}
