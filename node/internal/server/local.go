package server

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/node/internal/inflight"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// LocalRequest is one attempt at a call that this node serves for itself.
type LocalRequest struct {
	Call     *rpc.Call
	Body     []byte // the encoded request; unused for a stream
	Key      Key
	Deadline time.Time
	Endless  bool // a stream whose Deadline bounds only its opening
	Attempt  int  // see rpc.Info
	Priority rpc.Priority
}

// LocalResult is the result of ServeLocal.
type LocalResult struct {
	Outcome Outcome
	Body    *[]byte // the encoded reply, in a buffer of the Codec; nil unless Executed without Err
	Err     *rpc.Error
	Effect  execution.Effect // if Executed
	// Stopping says that a call is NotStarted or Abandoned because the node stops. Otherwise its
	// context is done, or its deadline has expired.
	Stopping bool
}

// Outcome says how far a local call has got.
type Outcome uint8

// The outcomes.
const (
	Executed   Outcome = iota // the handler has returned
	Accepted                  // the handler of a one-way call or a stream is running
	Abandoned                 // the handler is running, but the caller cannot wait any longer
	NotStarted                // the call was aborted before its handler ran
	Refused                   // Err says why the handler did not run
	Unserved                  // Err says that this node does not serve the method
)

// ServeLocal serves a call without a socket. It decodes the request, encodes the reply, and applies
// the limits of a connection, so the application observes the same as with a remote call. The
// handler runs on another goroutine, so that ServeLocal returns by the deadline even if the handler
// ignores it. For a stream, it sets req.Call.Stream.
//
// If the handler starts, it takes the permit out of req.Key. The caller must always release req.Key.
func (s *Server) ServeLocal(ctx context.Context, req *LocalRequest) LocalResult {
	call := req.Call
	h := s.handlers.find(call.Spec.Name())
	switch {
	case h == nil:
		return LocalResult{Outcome: Unserved, Err: rpc.Errorf(rpc.Unimplemented, "%s", s.whyUnserved(call.Spec.Name(), req.Key))}
	case h.Spec.Streams() != call.Spec.Streams():
		return LocalResult{Outcome: Unserved, Err: rpc.Errorf(rpc.Unimplemented, "%s is %s", h.Spec.Name(), shapeOf(h.Spec))}
	}
	if call.For != nil { // this node itself is admin
		if denied := s.authorize(h.Spec.Name(), rpc.Role(h.Spec.Internal.Role), s.localCaller(call)); denied != nil {
			return LocalResult{Outcome: Refused, Err: denied}
		}
	}
	if h.Spec.Streams() {
		return s.openLocal(ctx, req, h)
	}
	place, ok := s.awaitPlace(ctx, req, h)
	if !ok {
		return s.aborted(ctx, NotStarted)
	}
	ticket, refused := s.take(h, req.Priority)
	if refused != nil {
		place.Release()
		return LocalResult{Outcome: Refused, Err: refused}
	}
	c := &localCall{server: s, h: h, ticket: ticket, crashes: call.Crashes}
	s.initContext(&c.servedContext, req, req.Deadline)
	if h.Mailbox {
		s.trackQueued(&c.servedContext, place, &c.ticket)
	}
	if err := c.decode(req.Body); err != nil {
		return LocalResult{Outcome: Refused, Err: err}
	}
	return s.runLocal(ctx, req, c)
}

// runLocal starts the handler of an admitted call, and waits for it unless the call is one-way.
func (s *Server) runLocal(ctx context.Context, req *LocalRequest, c *localCall) (result LocalResult) {
	left := time.Until(req.Deadline)
	if c.inFlight, result = s.startLocal(ctx, left); c.inFlight == nil {
		c.call.End(context.Canceled)
		s.release(&c.servedContext, c.ticket, rpc.AsError(context.Canceled))
		return result
	}
	c.permit, req.Key.permit = req.Key.permit, handoff.Permit{}
	if req.Call.OneWay { // no caller waits that could cancel it when the node stops
		c.unbind = context.AfterFunc(s.ctx, func() { c.call.End(context.Canceled) })
		s.workers.Submit(c)
		return LocalResult{Outcome: Accepted}
	}
	w := s.newWaiter(left)
	c.waiter = w
	s.workers.Submit(c)
	select {
	case result = <-w.answer:
		s.recycleWaiter(w)
		return result
	case <-w.timer.C:
		c.call.End(context.DeadlineExceeded)
	case <-ctx.Done():
		c.call.End(ctx.Err())
	case <-s.ctx.Done():
		c.call.End(context.Canceled)
	}
	select { // if both are ready, the result wins
	case result = <-w.answer:
		return result
	default:
		return s.aborted(ctx, Abandoned)
	}
}

// startLocal counts a handler that is about to run, with left until its deadline. If it must not
// run, the counter is nil, and the result says why.
func (s *Server) startLocal(ctx context.Context, left time.Duration) (*inflight.Counter, LocalResult) {
	running := s.enter()
	if running == nil {
		return nil, LocalResult{Outcome: NotStarted, Stopping: true}
	}
	if ctx.Err() != nil || left <= 0 {
		running.Leave()
		return nil, LocalResult{Outcome: NotStarted}
	}
	s.stats.Add(stats.LocalCalls)
	return running, LocalResult{}
}

func (s *Server) aborted(ctx context.Context, o Outcome) LocalResult {
	return LocalResult{Outcome: o, Stopping: ctx.Err() == nil && s.ctx.Err() != nil}
}

// initContext sets up the handler's context, which may outlive req. A zero due means no deadline.
func (s *Server) initContext(c *servedContext, req *LocalRequest, due time.Time) {
	call, key := req.Call, &req.Key
	c.call.SetDeadline(due)
	c.Context = &c.call
	c.Info = rpc.Info{
		Method: call.Spec.Name(), Caller: s.localCaller(call), Peer: s.cfg.Name, Metadata: copyOf(call.Metadata),
		Keyed: key.Keyed, Partition: key.Partition, Attempt: req.Attempt, Priority: req.Priority,
		Failover: key.Takeover == wire.ServedByFallback, Spilled: key.Takeover == wire.Spilled,
	}
	if key.Keyed {
		c.Info.SetKey(call.Dest.Key)
	}
}

// localCaller returns this node's identity, or that of the original caller of a forwarded call.
func (s *Server) localCaller(call *rpc.Call) rpc.Identity {
	if call.For == nil {
		return s.router.Identity()
	}
	who := *call.For
	who.Verified = who.Verified && s.cfg.TLS // as another node would see it
	who.Role = dispatch.EffectiveRole(who.Role)
	return who
}
