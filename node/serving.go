package node

import (
	"bytes"
	"net"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/codec/mprpc"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/rpc"
)

// serving is the room that answers calls, from peers, from MessagePack-RPC clients and from this
// process itself. It implements mesh.Handler and mesh.Inliner.
type serving struct {
	*base
	routing *routing

	handlers   handlers
	limiters   limiters
	unserved   unserved
	overload   zerolog.Logger // for calls that admission refuses; one line every 10 s
	runners    localRunners   // run the calls that this node serves for itself
	localOrder mesh.Sequencer // orders those calls
	msgpackRPC *mprpc.Gateway // MessagePack-RPC clients
	programs   programs       // those of them that serve methods
}

// newMsgpackRPC returns the gateway that serves MessagePack-RPC clients.
func (n *Node) newMsgpackRPC() *mprpc.Gateway {
	return mprpc.New(mprpc.Config{
		Invoke: n.Invoke, Served: n.serving.served, Untyped: n.serving.untyped, MayOffer: n.serving.mayOffer, Offer: n.offer,
		Dropped: n.endpoint.DropOneWay, Self: n.cfg.Name, Logger: n.log,
		Limits: mprpc.Limits{
			MaxMessage: n.cfg.Limits.Transport.MaxBody,
			MaxCalls:   min(n.cfg.Limits.Transport.MaxCalls, mprpc.DefaultMaxCalls),
		},
	})
}

// served returns the spec of a method that this node serves, or nil.
func (s *serving) served(method string) *rpc.Spec {
	if h := s.handlers.find(method); h != nil {
		return h.Spec
	}
	return nil
}

// untyped reports whether this node serves a method as part of a whole service.
func (s *serving) untyped(method string) bool {
	h := s.handlers.find(method)
	return h != nil && h.made
}

// msgpackRPCStreams returns the function that serves streams of MessagePack-RPC clients. It returns
// nil if they are to be refused.
func (s *serving) msgpackRPCStreams() func(net.Conn) {
	if s.cfg.NoMsgpackRPC {
		return nil
	}
	return func(nc net.Conn) {
		who := mprpc.Client{Until: mesh.CertificateEnd(nc), MayServe: sameHost(nc.LocalAddr(), nc.RemoteAddr())}
		id := mesh.CertificateIdentity(nc)
		who.Identity = rpc.Identity{Name: id.Subject, Verified: id.Verified, Role: directRole(id.Verified, id.Role)}
		s.msgpackRPC.ServeConn(nc, who)
	}
}

// service is a call from a peer while it is served.
//
// Invariant: end runs exactly once, whatever the program's code in work does. So the call is always
// answered, and its resources are released.
type service struct {
	serving *serving
	in      *mesh.Incoming
	h       *handler
	key     info
	ticket  ticket
	ctx     *servedContext

	began  bool // the request is decoded, so the handler or an interceptor may have run
	watch  watch
	body   []byte  // the encoded reply
	buffer *[]byte // holds body, and is recycled; may be nil
}

// work does everything that may run the program's code: it decodes the request, runs the handler
// and encodes the reply.
func (s *service) work() (any, error) {
	req, err := s.serving.requestOf(s.h.Spec, s.in)
	if err != nil {
		return nil, err
	}
	s.began = true
	s.watch.begin(s.serving, s.h, &s.ctx.Info)
	reply, err := s.serving.handle(s.ctx, s.h, req)
	if err != nil || s.in.OneWay() {
		return nil, err
	}
	if body, ok := reply.(*[]byte); ok && body != nil && s.h.Spec.Internal.Reply.Raw {
		if s.body = *body; s.ctx.Info.Internal.HasCompleter() { // it may change once the call has ended
			s.body = bytes.Clone(s.body)
		}
		return nil, nil
	}
	s.buffer = s.serving.buffer()
	if s.body, err = s.h.Spec.Internal.Reply.Encode((*s.buffer)[:0], reply, s.serving.bodies.guard()); err != nil {
		return nil, s.serving.unencodable(s.h, err)
	}
	*s.buffer = s.body
	return nil, nil
}

// end answers the call, however work ended, and releases its resources.
func (s *service) end(_ any, e *rpc.Error) {
	n, in := s.serving, s.in
	s.ctx.Info.Internal.Complete()
	s.key.permit.Release()
	if s.began {
		s.watch.stop(e)
	} else {
		n.stats.add(BadBodies)
	}
	n.release(s.ctx, s.ticket, e)
	switch {
	case in.OneWay():
		if e != nil {
			n.failedOneWay(s.ctx, s.began, e)
		}
	case !s.began:
		refusal := n.refusal(n.routing.view.Load(), "request of %s: %s", s.h.Spec.Name(), e.Message)
		_ = in.Reply(uint64(e.Code), refusal, nil)
	case e != nil && s.ctx.Info.Internal.Refused():
		_ = in.Reply(uint64(rpc.NotOwner), n.refusal(n.routing.view.Load(), "%s", e.Message), nil)
	case e != nil:
		meta := failure(s.key, e)
		meta.Effect = uint8(s.ctx.Info.Internal.FailureEffect(s.h.Effect))
		_ = in.Reply(uint64(e.Code), meta, e.Detail)
	default:
		n.replyBody(in, s.h, &s.key, s.body)
	}
	if s.buffer != nil {
		n.recycle(s.buffer)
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
	serving *serving
	h       *handler
	start   time.Duration
	trace   string // of the call, if that is sampled
}

func (w *watch) begin(s *serving, h *handler, about *rpc.Info) {
	w.serving, w.h = s, h
	if !h.Spec.Internal.Inline {
		w.start, w.trace = s.since(), traceOf(about.Metadata)
	}
}

// stop counts the call by its outcome.
func (w *watch) stop(e *rpc.Error) {
	if !w.h.Spec.Internal.Inline {
		took := w.serving.since() - w.start
		w.h.stats.running.Observe(took)
		if w.trace != "" {
			w.h.stats.running.Example(took, w.trace, time.Now())
		}
	}
	code := rpc.OK
	if e != nil {
		code = e.Code
	}
	w.h.stats.served.add(code)
}
