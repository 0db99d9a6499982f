package caller

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/server"

	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

// local makes one attempt on this node, and releases key. The outcome is done or missing, or unsent
// if the key has moved on.
func (cc *clientCall) local(ctx context.Context, key server.Key) (outcome, error) {
	c := cc.caller
	req := server.LocalRequest{Call: cc.call, Key: key, Deadline: cc.due, Endless: cc.endless, Attempt: cc.route.repeats, Priority: cc.priority}
	defer req.Key.Release()
	if key.Keyed && c.router.Paused(time.Now()) {
		return unsent, rpc.Errorf(rpc.Unavailable, "node %s is not ready: %s", c.cfg.Name, routing.WhyPaused)
	}
	if !cc.call.Spec.Streams() {
		if err := cc.encodeHere(); err != nil {
			return done, err
		}
		req.Body = cc.body
	}
	result := c.server.ServeLocal(ctx, &req)
	switch result.Outcome {
	case server.Unserved:
		return missing, cc.refusedHere(result.Err)
	case server.Refused:
		if result.Err.Code == rpc.NotOwner {
			return unsent, cc.refusedHere(result.Err)
		}
		return done, cc.refusedHere(result.Err)
	case server.Executed:
		cc.noteEffect(result.Effect, false)
		cc.reached = true
		return done, cc.localReply(&result)
	case server.Accepted:
		cc.reached, cc.call.Effect = true, execution.Plain
		if cc.call.Spec.Streams() {
			cc.call.AnsweredBy(c.cfg.Name)
		}
		return done, nil
	case server.Abandoned:
		cc.reached, cc.call.Effect = true, execution.Plain
	}
	switch {
	case result.Stopping:
		return done, cc.stopped()
	case ctx.Err() != nil:
		return done, cc.ended(ctx)
	}
	return done, cc.expired(nil)
}

// localReply returns the handler's error, or decodes its reply into the caller's type.
func (cc *clientCall) localReply(result *server.LocalResult) error {
	if result.Err != nil {
		return cc.failedHere(result.Err)
	}
	reply, err := cc.replyHere(result.Body)
	if err != nil {
		return rpc.Errorf(rpc.Internal, "reply of %s by %s: %v", cc.call.Spec.Name(), cc.caller.cfg.Name, err)
	}
	cc.call.Reply = reply
	cc.call.AnsweredBy(cc.caller.cfg.Name)
	return nil
}

// replyHere decodes a reply. It does not copy long raw bytes.
func (cc *clientCall) replyHere(body *[]byte) (any, error) {
	if cc.call.Spec.RawReply() {
		if into := cc.call.Into; into != nil {
			*into = append((*into)[:0], *body...)
			cc.caller.codec.Recycle(body)
			return into, nil
		}
		if cap(*body) > rpcwire.MaxPooled {
			return body, nil
		}
	}
	defer cc.caller.codec.Recycle(body)
	return cc.call.Spec.DecodeReply(*body)
}

// encodeHere encodes the request. It refuses a request that a peer with this node's limits would
// refuse.
func (cc *clientCall) encodeHere() error {
	if err := cc.encode(); err != nil {
		return err
	}
	limit := cc.caller.codec.Limit
	fits := len(cc.body) <= limit
	if cc.call.OneWay && len(cc.body) > mesh.MaxOneWay {
		limit = min(limit, mesh.MaxOneWay)
		fits = fits && len(cc.shrunk(cc.call.Spec.Compression())) <= limit
	}
	if !fits {
		return rpcwire.RequestTooLong(cc.call.Spec, len(cc.body), limit, cc.caller.cfg.Name)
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
		cc.call.AnsweredBy(cc.caller.cfg.Name)
	}
	return e
}

// stopped returns the error of a call that the end of this node cut short.
func (cc *clientCall) stopped() error {
	return rpc.Errorf(rpc.Unavailable, "%s: node %s is stopping", cc.call.Spec.Name(), cc.caller.cfg.Name)
}

// withServer completes the error of a call whose owner does not serve its method. If this node does
// serve it, the error says so, because the two nodes differ in what they serve.
func (cc *clientCall) withServer(err error) error {
	e, ok := err.(*rpc.Error)
	if ok && cc.call.Peer != cc.caller.cfg.Name && cc.caller.server != nil && cc.caller.server.Spec(cc.call.Spec.Name()) != nil {
		e.Message += "; node " + cc.caller.cfg.Name + " serves it"
	}
	return err
}
