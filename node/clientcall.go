package node

import (
	"cmp"
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/mesh"
	"github.com/meshnode/meshnode/node/internal/handoff"
	"github.com/meshnode/meshnode/rpc"
)

// clientCall is one call on its way, across all its attempts.
//
// Invariant: the request is encoded once, and no attempt changes it. The call ends by due.
type clientCall struct {
	calling  *calling
	call     *rpc.Call
	stats    *methodStats
	priority rpc.Priority
	due      time.Time
	left     time.Duration // time until due, for the first attempt; 0: read the clock
	endless  bool          // a stream without a deadline: due bounds only its opening
	nested   bool          // made on behalf of a call that was itself sent again

	request
	route  route
	sent   int // attempts so far
	pauses int // waits so far
	entry
	latest

	began   time.Duration // since the node's start
	endedAt time.Duration // when the last attempt ended, if it was answered
	reached bool          // an attempt may have been executed
	hedge   *hedge        // the pair of attempts that this one belongs to; may be nil
	isHedge bool          // this is a second attempt beside another
	victims *victims      // processes that may have crashed because of the call; nil: none
}

// entry is how a call enters a partition of this node.
type entry struct {
	permit handoff.Permit // while no handler on this node has it
	waited bool           // the call has waited for a partition that this node has just gained
}

// request is the request of a call in its encoded form.
type request struct {
	body    []byte
	encoded bool    // body is set
	buffer  *[]byte // holds body, and is recycled; nil: body is the caller's
	small   []byte  // body as it is sent, if compressed
	how     uint8   // the encoding of small
	limit   int     // longest request that the latest peer accepts, in bytes
}

// latest is how the latest attempt went.
type latest struct {
	last    error         // why it did not succeed
	answer  *rpc.Error    // the error that a node answered with
	refused bool          // that node refused it before any handler ran
	lost    loss          // how it lost its peer
	served  mesh.Takeover // how it was served, by the reply
	beyond  bool          // no node that may serve the call could be reached; only for a Client
	unheard error         // this node's answer to a one-way call, whose sender does not get it
}

// run makes the call and counts it.
func (cc *clientCall) run(ctx context.Context) error {
	c, call := cc.calling, cc.call
	served, _ := rpc.InfoFrom(ctx)
	cc.nested = served != nil && served.Attempt > 0
	cc.priority = priorityOf(call, served)
	cc.due, cc.left, cc.began = dueOf(ctx, call, c.cfg.Calls.Timeout, c.started)
	_, bounded := ctx.Deadline()
	cc.endless = call.Spec.Streams() && !bounded && call.Timeout == 0 && call.Spec.Policy().Timeout == 0
	defer cc.end()
	if ctx.Err() != nil {
		return cc.ended(ctx)
	}
	if served != nil {
		own := call.Metadata
		defer func() { call.Metadata = own }()
		call.Metadata = withChain(ctx, call, served)
	}
	if err := checkMetadata(call); err != nil {
		return err
	}
	c.budget.Deposit(cc.began, 1)
	err := cc.carry(ctx)
	if err != nil {
		err = cc.unanswered(cc.repeated(ctx, err))
	}
	if err != nil || cc.endedAt == 0 {
		cc.endedAt = c.since()
	}
	cc.stats.made(call.Dest.Kind, err, cc.endedAt-cc.began)
	if trace := traceOf(call.Metadata); trace != "" {
		cc.stats.took.Example(cc.endedAt-cc.began, trace, time.Now())
	}
	return err
}

// policy returns the policy that the call is made by.
func (cc *clientCall) policy() rpc.CallPolicy { return cc.call.Spec.Policy().Or(cc.calling.cfg.Calls) }

// retries is policy().Retries, without the cost of the other fields.
func (cc *clientCall) retries() int {
	return cmp.Or(cc.call.Spec.Policy().Retries, cc.calling.cfg.Calls.Retries)
}

// carry brings the call to its destination. If the policy says so, it makes a second attempt beside
// the first.
func (cc *clientCall) carry(ctx context.Context) (err error) {
	if after := cc.hedgeAfter(); after > 0 {
		return cc.withHedge(ctx, after)
	}
	switch cc.call.Dest.Kind {
	case rpc.ToKey:
		if err = checkPolicy(cc.call); err == nil {
			err = cc.toOne(ctx)
		}
	case rpc.ToPeer:
		err = cc.toOne(ctx)
	case rpc.ToAny:
		err = cc.toAny(ctx)
	default:
		return rpc.Errorf(rpc.InvalidArgument, "a call to rpc.%s has many destinations; use Gather", cc.call.Dest.Kind)
	}
	if err != nil && err == cc.unheard { // a peer would not have told the sender either
		cc.calling.endpoint.DropOneWay(cc.call.Spec.Name(), cc.answer.Message)
		return nil
	}
	return err
}

// encode encodes the request once for all attempts. Raw bytes are sent from where they are.
func (cc *clientCall) encode() error {
	if cc.encoded {
		return nil
	}
	if cc.call.Spec.Internal.Request.Raw {
		if b, ok := cc.call.Req.(*[]byte); ok && b != nil {
			cc.body, cc.encoded = *b, true
			return nil
		}
	}
	buf := cc.calling.buffer()
	b, err := cc.call.Spec.Internal.Request.Encode((*buf)[:0], cc.call.Req, cc.calling.bodies.guard())
	if err != nil {
		cc.calling.recycle(buf)
		return err
	}
	*buf = b
	cc.body, cc.buffer, cc.encoded = b, buf, true
	return nil
}

// shrunk returns the encoded request as it is sent. It is compressed once for all attempts.
func (cc *clientCall) shrunk(how rpc.Compression) []byte {
	if how == rpc.NoCompression {
		return cc.body
	}
	if cc.small == nil {
		cc.small, _, cc.how = cc.calling.bodies.shrink(nil, cc.body, how)
	}
	return cc.small
}

// tooLong returns the error of a request that is longer than a peer accepts. Both lengths are in
// bytes, before compression.
func tooLong(spec *rpc.Spec, length, limit int, peer string) *rpc.Error {
	return rpc.Errorf(rpc.ResourceExhausted, "the request of %s (%d bytes) exceeds the limit of %d bytes for calls to %s",
		spec.Name(), length, limit, peer).After(rpc.NeverRetry)
}

// end recycles the call's buffer, and records whether the call may have been executed.
func (cc *clientCall) end() {
	if cc.reached {
		cc.call.Internal.MarkReached()
	}
	if cc.buffer != nil {
		cc.calling.recycle(cc.buffer)
	}
}

// noteEffect records what an answer says about the handler's effects. Call it before the call
// counts as reached. A refusal says nothing. The call counts as undone only if that holds for each
// attempt that may have been executed.
func (cc *clientCall) noteEffect(e execution.Effect, refused bool) {
	if refused {
		return
	}
	if e.Undone() && cc.reached && !cc.call.Effect.Undone() {
		e = e.Kind()
	}
	cc.call.Effect = e
}
