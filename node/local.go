package node

import (
	"bytes"
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/rpc"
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
	serving  *serving
	inFlight *inFlight
	crashes  execution.CrashWatch // may be nil
	permit   handoff.Permit       // through the gate of the call's key
	waiter   *waiter              // whose caller waits for the answer; nil: a one-way call's does not
	unbind   func() bool          // a one-way call from the node's end
}

// localAnswer is the answer of a handler on this node: an encoded reply or an error.
type localAnswer struct {
	body    *[]byte // one of the node's buffers; nil: an error, or nobody waits
	err     *rpc.Error
	refused bool // err says that the request could not be decoded
	effect  execution.Effect
}

// local serves a call on this node, without a socket. It encodes and decodes request and reply, and
// applies the limits of a connection. So a program observes what it would observe if a peer served
// the call. The handler runs on its own goroutine, so that the call ends by its deadline even if
// the handler ignores it. The outcome is done or missing, or unsent if the handler could not serve
// it.
func (cc *clientCall) local(ctx context.Context, key info) (outcome, error) {
	n, call := cc.calling, cc.call
	cc.permit = key.permit
	defer cc.leave()
	if key.keyed && n.routing.overslept(time.Now()) {
		return unsent, rpc.Errorf(rpc.Unavailable, "node %s is not ready: %s", n.cfg.Name, whyPaused)
	}
	if !call.Spec.Streams() {
		if err := cc.encodeHere(); err != nil {
			return done, err
		}
	}
	h := n.serving.handlers.find(call.Spec.Name())
	switch {
	case h == nil:
		return missing, cc.refusedHere(rpc.Errorf(rpc.Unimplemented, "%s", n.serving.whyUnserved(call.Spec.Name(), key)))
	case h.Spec.Streams() != call.Spec.Streams():
		return missing, cc.refusedHere(rpc.Errorf(rpc.Unimplemented, "%s is %s", h.Spec.Name(), shapeOf(h.Spec)))
	}
	if call.For != nil { // this node itself is admin
		if denied := n.serving.authorize(h.Spec.Name(), rpc.Role(h.Spec.Internal.Role), cc.caller()); denied != nil {
			return done, cc.refusedHere(denied)
		}
	}
	if h.Spec.Streams() {
		return done, cc.localStream(ctx, key, h)
	}
	place, err := cc.awaitPlace(ctx, h)
	if err != nil {
		return done, err
	}
	ticket, refused := n.serving.take(h, cc.priority)
	if refused != nil {
		place.Release()
		return done, cc.refusedHere(refused)
	}
	c := &localCall{h: h, ticket: ticket, crashes: cc.call.Crashes}
	c.init(cc, key, cc.due)
	if h.Mailbox {
		n.serving.trackQueued(&c.servedContext, place, &c.ticket)
	}
	if err := c.decode(cc); err != nil {
		return done, cc.refusedHere(err)
	}
	err = cc.serveHere(ctx, c)
	if e, ok := err.(*rpc.Error); ok && cc.refused && e == cc.answer && e.Code == rpc.NotOwner {
		return unsent, err
	}
	return done, err
}

// leave returns the pass of a call whose handler did not run.
func (cc *clientCall) leave() {
	cc.permit.Release()
	cc.permit = handoff.Permit{}
}

// serveHere runs an admitted call.
func (cc *clientCall) serveHere(ctx context.Context, c *localCall) error {
	n, left := cc.calling, time.Until(cc.due)
	c.serving, c.inFlight = n.serving, n.enter()
	if c.inFlight == nil || ctx.Err() != nil || left <= 0 {
		c.call.End(context.Canceled)
		n.serving.release(&c.servedContext, c.ticket, rpc.AsError(context.Canceled))
		if c.inFlight == nil {
			return cc.stopped()
		}
		c.inFlight.leave()
		return cc.over(ctx)
	}
	n.stats.add(LocalCalls)
	c.permit, cc.permit = cc.permit, handoff.Permit{}
	before, effect := cc.reached, cc.call.Effect
	cc.reached, cc.call.Effect = true, execution.Plain
	if cc.call.OneWay { // no caller waits who could end it when the node stops
		c.unbind = context.AfterFunc(n.ctx, func() { c.call.End(context.Canceled) })
		n.serving.runners.run(c)
		return nil
	}
	w := n.serving.runners.waiter(left)
	c.waiter = w
	n.serving.runners.run(c)
	err := cc.await(ctx, c, w)
	if cc.refused && err == error(cc.answer) { // its request could not be decoded
		cc.reached, cc.call.Effect = before, effect
	} else if e := cc.call.Effect; e.Undone() {
		cc.reached, cc.call.Effect = before, effect
		cc.noteEffect(e, false)
		cc.reached = true
	}
	return err
}

// init sets up the context of a call that this node serves for itself. A zero due means no
// deadline.
func (c *servedContext) init(o *clientCall, key info, due time.Time) {
	c.call.SetDeadline(due)
	c.Context = &c.call
	c.Info = o.about(key)
}

// about returns what a handler on this node is told about the call. The handler may outlive the
// call.
func (cc *clientCall) about(key info) rpc.Info {
	about := rpc.Info{
		Method: cc.call.Spec.Name(), Caller: cc.caller(), Peer: cc.calling.cfg.Name, Metadata: copyOf(cc.call.Metadata),
		Keyed: key.keyed, Partition: key.partition, Attempt: cc.route.repeats, Priority: cc.priority,
		Failover: key.takeover == mesh.ServedByReplica, Spilled: key.takeover == mesh.Spilled,
	}
	if key.keyed {
		about.SetKey(cc.call.Dest.Key)
	}
	return about
}

// decode converts the request to the handler's type, in memory of its own. It runs on the caller's
// goroutine, because the bytes are the caller's. A request that the program's own code decodes is
// left to the handler's goroutine, because that code may end its goroutine. If decode fails, the
// call is over.
func (c *localCall) decode(o *clientCall) (refused *rpc.Error) {
	raw := c.h.Spec.Internal.Request.Raw
	if raw || c.h.Spec.Internal.Request.Custom() {
		c.buffer = o.calling.buffer()
		*c.buffer = append((*c.buffer)[:0], o.body...)
		if !raw {
			return nil
		}
		c.raw = *c.buffer // the handler may put anything into its request
		c.req = &c.raw
		return nil
	}
	o.calling.protect(&c.Info, func() (any, error) { return c.h.Spec.Internal.Request.Decode(o.body) }, func(req any, e *rpc.Error) {
		if c.req = req; e != nil {
			refused = rpc.Errorf(rpc.InvalidArgument, "request of %s: %s", c.h.Spec.Name(), e.Message)
			o.calling.serving.release(&c.servedContext, c.ticket, refused)
			o.calling.stats.add(BadBodies)
		}
	})
	return refused
}

// run runs the handler, encodes what it returns, and answers the call. It does so even if the
// handler ends the goroutine.
func (c *localCall) run() {
	defer c.over()
	n, began := c.serving, c.req != nil
	if c.crashes != nil && (c.h.Effect == execution.Plain || len(n.cfg.Interceptors.Server) > 0 || c.h.Spec.Internal.Request.Custom() || c.h.Spec.Internal.Reply.Custom()) {
		defer c.crashes.Running()()
	}
	var watch watch
	watch.begin(n, c.h, &c.Info)
	var body *[]byte
	n.protect(&c.Info, func() (_ any, err error) {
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
			n.stats.add(BadBodies)
		}
		n.release(&c.servedContext, c.ticket, e)
		if c.buffer != nil { // the reply may have been part of it
			n.recycle(c.buffer)
		}
		switch {
		case c.waiter == nil && e != nil:
			n.failedOneWay(&c.servedContext, began, e)
		case c.waiter == nil:
		case e != nil && c.Info.Internal.Refused():
			c.waiter.answer <- localAnswer{err: rpc.Errorf(rpc.NotOwner, "%s", e.Message), refused: true}
		case e != nil:
			c.waiter.answer <- localAnswer{
				err: carried(e, n.bodies.limit), refused: !began, effect: c.Info.Internal.FailureEffect(c.h.Effect),
			}
		default:
			c.waiter.answer <- localAnswer{body: body, effect: c.h.Effect}
		}
	})
}

// over ends a call whose handler has returned or ended its goroutine.
func (c *localCall) over() {
	c.call.End(context.Canceled)
	if c.unbind != nil {
		c.unbind()
	}
	c.inFlight.leave()
}

// replyHere encodes a handler's reply for a caller on this node.
func (s *serving) replyHere(h *handler, reply any) (*[]byte, error) {
	buf := s.buffer()
	b, err := h.Spec.Internal.Reply.Encode((*buf)[:0], reply, s.bodies.guard())
	switch {
	case err != nil:
		err = s.unencodable(h, err)
	case len(b) > s.bodies.limit:
		err = replyTooLong(len(b), s.bodies.limit)
	default:
		*buf = b
		return buf, nil
	}
	s.recycle(buf)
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

// await waits for the handler's answer, or for the end of the call's time or of the node. Each of
// these ends also ends the handler's context.
func (cc *clientCall) await(ctx context.Context, c *localCall, w *waiter) error {
	select {
	case a := <-w.answer:
		cc.calling.serving.runners.answered(w)
		return cc.localReply(a)
	case <-w.timer.C:
		c.call.End(context.DeadlineExceeded)
	case <-ctx.Done():
		c.call.End(ctx.Err())
	case <-cc.calling.ctx.Done():
		c.call.End(context.Canceled)
	}
	select { // if both are ready, the answer counts
	case a := <-w.answer:
		return cc.localReply(a)
	default:
	}
	if ctx.Err() == nil && cc.calling.ctx.Err() != nil {
		return cc.stopped()
	}
	return cc.over(ctx)
}

// over returns the error of a call whose context or deadline has ended.
func (cc *clientCall) over(ctx context.Context) error {
	if ctx.Err() != nil {
		return cc.ended(ctx)
	}
	return cc.expired(nil)
}

// localReply evaluates the handler's answer, and decodes a reply into the caller's type.
func (cc *clientCall) localReply(a localAnswer) error {
	cc.call.Effect = a.effect
	switch {
	case a.refused:
		return cc.refusedHere(a.err)
	case a.err != nil:
		return cc.failedHere(a.err)
	case a.body == nil:
		return nil
	}
	reply, err := cc.replyHere(a.body)
	if err != nil {
		return rpc.Errorf(rpc.Internal, "reply of %s by %s: %v", cc.call.Spec.Name(), cc.calling.cfg.Name, err)
	}
	cc.call.Reply = reply
	dispatch.SetPeer(cc.call, cc.calling.cfg.Name)
	return nil
}

// replyHere decodes a reply. It does not copy long raw bytes.
func (cc *clientCall) replyHere(body *[]byte) (any, error) {
	if cc.call.Spec.Internal.Reply.Raw {
		if into := cc.call.Into; into != nil {
			*into = append((*into)[:0], *body...)
			cc.calling.recycle(body)
			return into, nil
		}
		if cap(*body) > keepBuffer {
			return body, nil
		}
	}
	defer cc.calling.recycle(body)
	return cc.call.Spec.Internal.Reply.Decode(*body)
}

// encodeHere encodes the request. It refuses a request that a peer with this node's limits would
// refuse.
func (cc *clientCall) encodeHere() error {
	if err := cc.encode(); err != nil {
		return err
	}
	limit := cc.calling.bodies.limit
	fits := len(cc.body) <= limit
	if cc.call.OneWay && len(cc.body) > mesh.MaxOneWay {
		limit = min(limit, mesh.MaxOneWay)
		fits = fits && len(cc.shrunk(rpc.Compression(cc.call.Spec.Internal.Compression))) <= limit
	}
	if !fits {
		return tooLong(cc.call.Spec, len(cc.body), limit, cc.calling.cfg.Name)
	}
	return nil
}

// refusedHere records that this node refused the call before any handler ran.
func (cc *clientCall) refusedHere(e *rpc.Error) *rpc.Error {
	cc.failedHere(e)
	cc.refused = true
	return e
}

// failedHere records that this node answered the call with an error. The caller of a one-way call
// does not get it.
func (cc *clientCall) failedHere(e *rpc.Error) *rpc.Error {
	cc.answer, cc.refused = e, false
	if cc.call.OneWay {
		cc.unheard = e
	} else {
		dispatch.SetPeer(cc.call, cc.calling.cfg.Name)
	}
	return e
}

// stopped returns the error of a call that the end of this node cut short.
func (cc *clientCall) stopped() error {
	return rpc.Errorf(rpc.Unavailable, "%s: node %s is stopping", cc.call.Spec.Name(), cc.calling.cfg.Name)
}
