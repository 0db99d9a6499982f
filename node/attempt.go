package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/rpc"
)

// attempt is the destination of one attempt.
type attempt struct {
	name        string
	peer        *peer
	partition   int64
	fingerprint uint64
	hops        int
	takeover    mesh.Takeover
	boot        uint64 // boot id of the process that was reached
	counted     bool   // whether it counts among the peer's in-flight calls
	hasty       bool   // others can be asked: wait for a connection no longer than Limits.ProbeTimeout
}

// send makes one attempt at a remote peer. owner is set only if f is redirect.
func (cc *clientCall) send(ctx context.Context, t attempt) (f outcome, owner string, err error) {
	// Count the call before anything that waits, such as the first use of a type. Calls that begin
	// at the same time must each see those already sent to the peer.
	if t.counted = cc.calling.loads.Load(); t.counted {
		t.peer.load.Begin()
	}
	if !cc.call.Spec.Streams() {
		if err := cc.encode(); err != nil {
			if t.counted {
				t.peer.load.Done()
			}
			return done, "", err
		}
	}
	start := cc.began
	if cc.sent > 0 {
		start = cc.calling.since()
	}
	cc.sent++
	reply, err := cc.exchange(ctx, &t)
	f, owner, err = cc.conclude(ctx, &t, start, reply, err)
	if cc.call.Attempts != nil {
		cc.observe(&t, start, f, owner, err)
	}
	return f, owner, err
}

// conclude evaluates what exchange has returned, and releases the reply.
func (cc *clientCall) conclude(ctx context.Context, t *attempt, start time.Duration, reply *mesh.Reply, err error) (outcome, string, error) {
	if err == nil || ctx.Err() == nil {
		cc.recordOutcome(t, start, reply, err)
	} else if t.counted {
		t.peer.load.Done() // the caller has given up, which says nothing about the peer
	}
	switch {
	case err != nil:
		f, owner, failed := cc.failed(ctx, t.name, err)
		if f == ambiguous && brokenByPeer(err) {
			cc.fell(process{t.name, t.boot})
		}
		return f, owner, failed
	case reply == nil:
		cc.reached = true
		return done, "", nil
	}
	defer reply.Release()
	return cc.answered(t.name, reply)
}

// exchange sends the call and waits for its reply. The reply is nil without an error for a one-way
// call and for a stream that was opened.
func (cc *clientCall) exchange(ctx context.Context, t *attempt) (*mesh.Reply, error) {
	conn, err := cc.connect(ctx, t)
	if err != nil {
		return nil, err
	}
	t.boot = conn.Peer().Boot
	if cc.last != nil || cc.pauses > 0 { // the call has waited, or was tried on this node
		cc.left = 0
	}
	var req mesh.Request // a literal would be built elsewhere and copied
	req.Method, req.Body, req.Into = cc.call.Spec.Name(), cc.body, cc.call.Into
	req.Deadline, req.Left, req.Watch = cc.due, cc.left, cc.watch(t)
	cc.left = 0
	if cc.limit = conn.MaxBody(); len(cc.body) <= cc.limit { // a longer body is refused as it is
		req.Body = cc.shrunk(rpc.Compression(cc.call.Spec.Internal.Compression))
	}
	cc.writeMeta(&req.Meta, t)
	switch {
	case cc.call.Spec.Streams():
		return cc.openAt(ctx, conn, t.name, &req)
	case cc.call.OneWay:
		cc.limit = min(cc.limit, mesh.MaxOneWay)
		return nil, conn.Notify(&req)
	}
	return conn.Call(ctx, &req)
}

// connect returns a connection to the target. It needs a context only if none is open.
func (cc *clientCall) connect(ctx context.Context, t *attempt) (*mesh.Conn, error) {
	to := t.peer.Peer
	if spec := cc.call.Spec; cc.sent > 1 && (spec == handoff.Push.Spec() || spec == handoff.Confirm.Spec()) {
		to = t.peer.link.spare // the first connection may be full of calls that wait for this handoff
	}
	if c := to.Current(); c != nil {
		return c, nil
	}
	cc.left = 0 // the dial takes some of it
	due := cc.due
	if t.hasty {
		if soon := time.Now().Add(cc.calling.cfg.Limits.ProbeTimeout); soon.Before(due) {
			due = soon
		}
	}
	bounded, cancel := context.WithDeadline(ctx, due)
	defer cancel()
	conn, err := to.Conn(bounded)
	cc.calling.routing.met(t.peer, conn)
	if err != nil && due != cc.due && bounded.Err() != nil && ctx.Err() == nil {
		// The dial goes on. The next call may find it done.
		err = &mesh.CallError{Unsent: true, Err: errSilent}
	}
	return conn, err
}

// errLate is the error of a call whose deadline passed before it was sent.
var errLate = &mesh.CallError{Unsent: true, Err: context.DeadlineExceeded}

// errSilent means that a peer took longer than Limits.ProbeTimeout to answer.
var errSilent = errors.New("no sign of life")

// answered evaluates the reply of a peer. The string is the owner to go to after a redirect.
func (cc *clientCall) answered(peer string, reply *mesh.Reply) (outcome, string, error) {
	cc.served = reply.Meta.Takeover
	if cc.served != mesh.ServedByOwner && !reply.Meta.Refused && len(reply.Meta.Owner) > 0 {
		peer = string(reply.Meta.Owner)
	}
	cc.noteEffect(execution.Effect(reply.Meta.Effect), reply.Meta.Refused)
	if reply.Code == mesh.CodeOK {
		cc.reached = true
		v, err := cc.calling.bodies.decodeReply(cc.call, reply)
		if err != nil {
			return done, "", rpc.Errorf(rpc.Internal, "reply of %s by %s: %v", cc.call.Spec.Name(), peer, err)
		}
		cc.call.Reply = v
		dispatch.SetPeer(cc.call, peer)
		return done, "", nil
	}
	e := errorOf(reply)
	executed := !reply.Meta.Refused
	cc.reached = cc.reached || executed
	if cc.served == mesh.Relayed && executed && (len(reply.Meta.Owner) == 0 || reply.Meta.Victim != 0) {
		if reply.Meta.Victim != 0 {
			cc.fell(process{peer, reply.Meta.Victim})
		}
		return cc.notRelayed(peer, e)
	}
	if e.Code == rpc.NotOwner && !executed {
		cc.calling.stats.add(Redirects)
		return redirect, string(reply.Meta.Owner), e
	}
	dispatch.SetPeer(cc.call, peer)
	cc.answer, cc.refused = e, !executed
	if e.Code == rpc.Unimplemented && !executed {
		return missing, "", e
	}
	return done, "", e
}

// notRelayed classifies a call that a next owner relayed and lost.
func (cc *clientCall) notRelayed(peer string, e *rpc.Error) (outcome, string, error) {
	if e.Code == rpc.DeadlineExceeded {
		return done, "", cc.expired(e)
	}
	return ambiguous, "", fmt.Errorf("%s: %w", peer, e)
}

// failed classifies an attempt that got no answer.
func (cc *clientCall) failed(ctx context.Context, peer string, err error) (outcome, string, error) {
	if !mesh.IsUnsent(err) {
		cc.reached, cc.call.Effect = true, execution.Plain
	}
	switch {
	case ctx.Err() != nil:
		return done, "", cc.ended(ctx)
	case !time.Now().Before(cc.due) || isLate(err):
		return done, "", cc.expired(err)
	case tooLarge(err):
		return done, "", tooLong(cc.call.Spec, len(cc.body), cc.limit, peer)
	}
	cc.lost = lossOf(err)
	if mesh.IsUnsent(err) {
		return unsent, "", fmt.Errorf("%s could not be reached: %w", peer, err)
	}
	if cc.lost == fellSilent {
		return ambiguous, "", fmt.Errorf("%s fell silent after the call was sent: %w", peer, err)
	}
	return ambiguous, "", fmt.Errorf("the connection to %s broke after the call was sent: %w", peer, err)
}

// tooLarge reports whether a request exceeds the size that the peer accepts. An error that the peer
// itself reports about a frame does not count.
func tooLarge(err error) bool {
	var ce *mesh.CallError
	return errors.As(err, &ce) && ce.Err == mesh.ErrBodyTooLarge
}

// ended returns the error of a call whose context has ended.
func (cc *clientCall) ended(ctx context.Context) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return cc.expired(cc.last)
	}
	return rpc.Errorf(rpc.Canceled, "the call of %s was canceled", cc.call.Spec.Name())
}

// expired returns the error of a call whose deadline has passed. cause may be nil.
func (cc *clientCall) expired(cause error) error {
	if cause == nil || errors.Is(cause, context.DeadlineExceeded) {
		cause = cc.last
	}
	if cause == nil {
		return rpc.Errorf(rpc.DeadlineExceeded, "no answer to %s within the deadline", cc.call.Spec.Name())
	}
	if cc.reached { // the cause is that of an attempt before
		return rpc.Errorf(rpc.DeadlineExceeded, "no answer to %s within the deadline; an earlier attempt: %v", cc.call.Spec.Name(), cause)
	}
	return rpc.Errorf(rpc.DeadlineExceeded, "%s did not succeed within the deadline: %v", cc.call.Spec.Name(), cause)
}

// unknown returns the error of a call that may have been executed and must not be sent again.
func (cc *clientCall) unknown(err error) error {
	return rpc.Errorf(rpc.Unavailable, "outcome of %s unknown: %v (it is not tried again, because it is not declared idempotent)",
		cc.call.Spec.Name(), err)
}
