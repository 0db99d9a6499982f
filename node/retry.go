package node

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// defaultPolicy returns the policy of calls where neither the method nor the node's configuration
// sets one.
func defaultPolicy() rpc.CallPolicy {
	return rpc.CallPolicy{
		Timeout: DefaultCallTimeout, Retries: 2, Backoff: 10 * time.Millisecond, MaxBackoff: time.Second,
		Hedge: rpc.NoHedge, Spill: rpc.NoSpill,
	}
}

// Bounds of the wait for the tables to change.
const (
	minRetry = 5 * time.Millisecond
	maxRetry = 250 * time.Millisecond
)

// pause waits before the next attempt at a call that was not executed. It returns when the view is
// no longer v, or after a jittered time that grows with each pause. The error means that the call's
// time is up.
func (cc *clientCall) pause(ctx context.Context, v *view) error {
	cc.calling.stats.add(Retries)
	defer cc.waitEnds(cc.waits())
	most := min(minRetry<<min(cc.pauses, 8), maxRetry)
	cc.pauses++
	wait := most/2 + cc.calling.jitter(most/2)
	timer := time.NewTimer(min(wait, time.Until(cc.due)))
	defer timer.Stop()
	select {
	case <-v.changed:
	case <-timer.C:
	case <-ctx.Done():
		return cc.ended(ctx)
	case <-cc.calling.ctx.Done():
		return cc.stopped()
	}
	if !time.Now().Before(cc.due) {
		return cc.expired(nil)
	}
	return nil
}

// jitter returns a random time from 0 to most.
func (c *calling) jitter(most time.Duration) time.Duration {
	random := rand.New(rand.NewPCG(c.cfg.Sim.Seed, c.pauses.Add(1)))
	return time.Duration(random.Int64N(int64(most) + 1))
}

// next has the route decide what follows an attempt that did not succeed with cause, and asks the
// budget if it must. The error ends the call.
func (cc *clientCall) next(ctx context.Context, v *view, o outcome, owner string, cause error) (action, error) {
	e := event{outcome: o, lost: cc.lost}
	if v.peers[owner] != nil { // else it leads nowhere
		e.owner = owner
	}
	if cc.call.Dest.Kind == rpc.ToKey && cc.mayFailOver(v) {
		e.owners = v.of(cc.call.Spec.Internal.ServiceID).table.Len()
	}
	if o != ambiguous {
		do, _ := cc.route.next(e)
		return do, nil
	}
	cc.allowance(&e)
	e.idempotent = e.idempotent || cc.calling.cfg.Sim.Hooks.Planted().RetryAmbiguous
	if e.idempotent {
		if poison := cc.poisonous(ctx, cause); poison != nil {
			return giveUp, poison
		}
	}
	do, why := cc.route.next(e)
	if do == askBudget {
		e.budget = cc.calling.askBudget()
		do, why = cc.route.next(e)
	}
	switch {
	case !e.idempotent:
		return giveUp, cc.unknown(cause)
	case do == giveUp:
		failure := rpc.Errorf(rpc.Unavailable, "outcome of %s unknown, and it is not tried again, as %s: %v",
			cc.call.Spec.Name(), why, cause)
		if cc.nested && cc.victims != nil { // the earlier try may have brought down another process
			failure = failure.After(rpc.NeverRetry)
		}
		return giveUp, failure
	}
	cc.calling.stats.add(Retries)
	return do, nil
}

// allowance fills in whether the call may be sent again where that adds to the load.
func (cc *clientCall) allowance(e *event) {
	e.idempotent, e.nested, e.retries = cc.call.Spec.Idempotent(), cc.nested, cc.retries()
}

// askBudget asks the node's budget for one more attempt, and charges it.
func (c *calling) askBudget() budgetAnswer {
	if c.budget.Withdraw(c.since()) {
		return allowed
	}
	c.stats.add(BudgetExhausted)
	return denied
}

// unanswered returns the final form of a call's error, which may be nil. If nobody answered the
// call but it may have been executed, the error tells the caller not to make it again. This does
// not apply to a caller that watches crashes, which has a bound of its own.
func (cc *clientCall) unanswered(err error) error {
	if err == nil || !cc.reached || err == error(cc.answer) || cc.call.Crashes != nil {
		return err
	}
	return onlyOnce(cc.call.Spec, rpc.AsError(err))
}

// onlyOnce marks an error that leaves open whether a method was executed: it must not be called
// again, unless it is idempotent. Otherwise, if a handler made the call and returned the error, its
// own caller would repeat it, and with it the method.
func onlyOnce(spec *rpc.Spec, e *rpc.Error) *rpc.Error {
	if e.Code != rpc.Unavailable || e.RetryAfter != 0 || spec.Idempotent() {
		return e
	}
	return dispatch.MarkUnanswered(e)
}

// repeated continues a call that was answered with an error. It sends the call again as long as
// that makes sense, and returns the final outcome.
func (cc *clientCall) repeated(ctx context.Context, err error) error {
	policy := cc.policy()
	for err != nil {
		answer, answered := err.(*rpc.Error)
		if !answered || answer != cc.answer || cc.call.Spec.Streams() {
			return err
		}
		e := event{outcome: erred, code: answer.Code, after: answer.RetryAfter, refused: cc.refused}
		cc.allowance(&e)
		if do, _ := cc.route.next(e); do != askBudget {
			return err
		}
		wait := e.after + cc.calling.jitter(min(policy.Backoff<<min(cc.route.repeats, 16), policy.MaxBackoff))
		if wait >= time.Until(cc.due) {
			return err
		}
		e.budget = cc.calling.askBudget()
		if do, _ := cc.route.next(e); do != sendAgain {
			return err
		}
		cc.calling.stats.add(Retries)
		if !cc.sleep(ctx, wait) {
			return err
		}
		cc.last, err = err, cc.carry(ctx)
	}
	return nil
}

// sleep waits for d. It returns false if the call or the node ends first.
func (cc *clientCall) sleep(ctx context.Context, d time.Duration) bool {
	defer cc.waitEnds(cc.waits())
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
	case <-cc.calling.ctx.Done():
	}
	return false
}
