package server

import (
	"bytes"
	"context"
	"maps"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/node/internal/inflight"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// localCall is a call that this node serves for itself. Its context is of the same kind as that of
// a call from a peer. So the handler sees the deadline and the cancellation of the caller's
// context, but never its values.
//
// Invariant: what the handler gets and what it returns share no memory with the caller. The buffer
// belongs to the handler until it has returned.
type localCall struct {
	servedContext
	h        *handler
	req      any
	raw      []byte  // what req points to, if the request is bytes
	buffer   *[]byte // what raw lies in, or the request that is yet to be decoded; nil: nothing
	ticket   ticket
	server   *Server
	inFlight *inflight.Counter
	crashes  execution.CrashWatch // may be nil
	permit   handoff.Permit       // through the gate of the call's key
	waiter   *waiter              // whose caller waits for the answer; nil: a one-way call's does not
	unbind   func() bool          // a one-way call from the node's end
}

// decode converts the request to the handler's type, in memory of its own. It runs on the caller's
// goroutine, because the bytes are the caller's. A request that the program's own code decodes is
// left to the handler's goroutine, because that code may end its goroutine. If decode fails, the
// call is over.
func (c *localCall) decode(body []byte) (refused *rpc.Error) {
	raw := c.h.Spec.Internal.Request.Raw
	if raw || c.h.Spec.Internal.Request.Custom() {
		c.buffer = c.server.codec.Buffer()
		*c.buffer = append((*c.buffer)[:0], body...)
		if !raw {
			return nil
		}
		c.raw = *c.buffer // the handler may put anything into its request
		c.req = &c.raw
		return nil
	}
	c.server.guard.Protect(&c.Info, func() (any, error) { return c.h.Spec.Internal.Request.Decode(body) }, func(req any, e *rpc.Error) {
		if c.req = req; e != nil {
			refused = rpc.Errorf(rpc.InvalidArgument, "request of %s: %s", c.h.Spec.Name(), e.Message)
			c.server.release(&c.servedContext, c.ticket, refused)
			c.server.stats.Add(stats.BadBodies)
		}
	})
	return refused
}

// run runs the handler, encodes what it returns, and answers the call. It does so even if the
// handler ends the goroutine.
func (c *localCall) run() {
	defer c.over()
	n, began := c.server, c.req != nil
	if c.crashes != nil && (c.h.Effect == execution.Plain || len(n.cfg.Interceptors) > 0 || c.h.Spec.Internal.Request.Custom() || c.h.Spec.Internal.Reply.Custom()) {
		defer c.crashes.Running()()
	}
	var watch watch
	watch.begin(n, c.h, &c.Info)
	var body *[]byte
	n.guard.Protect(&c.Info, func() (_ any, err error) {
		if !began {
			if c.req, err = c.h.Spec.Internal.Request.Decode(*c.buffer); err != nil {
				return nil, rpc.Errorf(rpc.InvalidArgument, "%v", err)
			}
			began = true
			watch.begin(n, c.h, &c.Info)
		}
		reply, err := n.handle(&c.servedContext, c.h, c.req)
		if err != nil || c.waiter == nil {
			return nil, err
		}
		body, err = n.replyHere(c.h, reply)
		return nil, err
	}, func(_ any, e *rpc.Error) {
		c.Info.Internal.Complete()
		c.permit.Release()
		if began {
			watch.stop(e)
		} else {
			e = rpc.Errorf(e.Code, "request of %s: %s", c.h.Spec.Name(), e.Message)
			n.stats.Add(stats.BadBodies)
		}
		n.release(&c.servedContext, c.ticket, e)
		if c.buffer != nil { // the reply may have been part of it
			n.codec.Recycle(c.buffer)
		}
		switch {
		case c.waiter == nil && e != nil:
			n.failedOneWay(&c.servedContext, began, e)
		case c.waiter == nil:
		case e != nil && c.Info.Internal.Refused():
			c.waiter.answer <- LocalResult{Outcome: Refused, Err: rpc.Errorf(rpc.NotOwner, "%s", e.Message)}
		case e != nil && !began:
			c.waiter.answer <- LocalResult{Outcome: Refused, Err: carried(e, n.codec.Limit)}
		case e != nil:
			c.waiter.answer <- LocalResult{Outcome: Executed, Err: carried(e, n.codec.Limit), Effect: c.Info.Internal.FailureEffect(c.h.Effect)}
		default:
			c.waiter.answer <- LocalResult{Outcome: Executed, Body: body, Effect: c.h.Effect}
		}
	})
}

// over ends a call whose handler has returned or ended its goroutine.
func (c *localCall) over() {
	c.call.End(context.Canceled)
	if c.unbind != nil {
		c.unbind()
	}
	c.inFlight.Leave()
}

// replyHere encodes a handler's reply for a caller on this node.
func (s *Server) replyHere(h *handler, reply any) (*[]byte, error) {
	buf := s.codec.Buffer()
	b, err := h.Spec.Internal.Reply.Encode((*buf)[:0], reply, s.codec.EncodeLimit())
	switch {
	case err != nil:
		err = s.unencodable(h, err)
	case len(b) > s.codec.Limit:
		err = replyTooLong(len(b), s.codec.Limit)
	default:
		*buf = b
		return buf, nil
	}
	s.codec.Recycle(buf)
	return nil, err
}

// carried returns e as a remote caller would get it: a fresh value with only what travels. Its
// detail is at most limit bytes long.
func carried(e *rpc.Error, limit int) *rpc.Error {
	if len(e.Detail) > limit {
		return replyTooLong(len(e.Detail), limit)
	}
	fresh := &rpc.Error{Code: e.Code, Message: cut(e.Message), RetryAfter: dispatch.RetryAfterOf(dispatch.Pushback(e))}
	if len(e.Detail) > 0 {
		fresh.Detail = bytes.Clone(e.Detail)
	}
	return fresh
}

// replyTooLong returns the error that replaces a reply longer than the caller accepts. Both lengths
// are in bytes.
func replyTooLong(length, limit int) *rpc.Error {
	return rpc.Errorf(rpc.ResourceExhausted, "%s", mesh.ReplyTooLong(length, limit)).After(rpc.NeverRetry)
}

// copyOf returns metadata as a peer would receive them.
func copyOf(m rpc.Metadata) rpc.Metadata {
	if len(m) == 0 {
		return nil
	}
	return maps.Clone(m)
}

// waiter is what a caller on this node waits with: for an answer, and for the end of its time.
//
// Invariant: while a waiter is in a pool, answer is empty, nobody will send to it, and timer is
// stopped. So a waiter whose call goes on without its caller is left to the garbage collector.
type waiter struct {
	answer chan LocalResult // capacity 1
	timer  *time.Timer
}

// newWaiter returns a waiter whose timer ends after left.
func (s *Server) newWaiter(left time.Duration) *waiter {
	if w, ok := s.waiters.Get().(*waiter); ok {
		w.timer.Reset(left)
		return w
	}
	return &waiter{answer: make(chan LocalResult, 1), timer: time.NewTimer(left)}
}

// recycleWaiter returns a waiter to the pool once its answer has been received.
func (s *Server) recycleWaiter(w *waiter) {
	w.timer.Stop()
	s.waiters.Put(w)
}
