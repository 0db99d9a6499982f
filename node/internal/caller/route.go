package caller

import (
	"time"

	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/rpc"
)

// maxHops is the number of redirects that a call follows before it waits for the tables to
// converge.
const maxHops = 2

// route is the state machine that decides where a call's next attempt goes.
//
// Invariant: only next advances a route, and next is pure: it sends nothing, reads no clock and
// takes no lock. The transcripts in testdata/route.txt test its decisions. bypassed is above 0 only
// if this node could not reach the bypassed owners, or another owner confirmed that they are down.
type route struct {
	repeats  int    // retries of attempts that may have been executed or were rejected
	hint     string // owner named by a redirect; empty: use the local table
	hops     int    // redirects followed
	bypassed int    // owners bypassed
	redialed bool   // the connection to the owner broke and was dialed again
}

// event is the input to route.next: the result of an attempt, and the call's retry policy.
type event struct {
	outcome outcome
	lost    rpcwire.Loss // how the connection failed, if it did
	owner   string       // redirect: the new owner, if it is a known peer
	owners  int          // nodes that may serve the key; less than 2: no failover
	rank    int          // reachable: how many owners precede the one that answers

	// The error reply, if the outcome is erred:
	code    rpc.Code
	after   time.Duration // retry delay that the reply requests; negative: never retry
	refused bool          // the node refused the call before any handler ran

	// The retry policy:
	idempotent bool // the call may be executed more than once
	identified bool // the call has an id, so the handler deduplicates its attempts
	unresolved bool // an earlier attempt with that id may have been executed
	nested     bool // made by the handler of a retried call
	retries    int  // maximum number of retries
	budget     budgetAnswer
}

// outcome classifies the result of one attempt.
type outcome uint8

const (
	done      outcome = iota // final: a reply or an error
	unsent                   // provably not executed: may be sent again
	redirect                 // not executed, and the peer named the owner
	missing                  // not executed: the peer serves no such method
	ambiguous                // may or may not have been executed
	erred                    // answered with an error that may be transient
	bypassed                 // not attempted, because the owner is currently bypassed
	reachable                // not executed: the fallback owner reaches one of the bypassed owners
)

// budgetAnswer is the result of consulting the node's retry budget.
type budgetAnswer uint8

const (
	notAsked budgetAnswer = iota
	allowed
	denied
)

type action uint8

const (
	finish      action = iota // return the result of the last attempt
	giveUp                    // fail with an unknown outcome
	sendAgain                 // send immediately to the node that the route selects
	awaitChange               // wait for the tables to change, then start over at the owner
	askBudget                 // consult the retry budget, then call next again
)

// next advances the route after an event and returns the action to take. If a retry is denied, why
// gives the reason for the error message.
func (r *route) next(e event) (do action, why string) {
	switch e.outcome {
	case unsent, redirect, reachable:
		return r.reroute(e), ""
	case bypassed:
		r.bypassed = 1
		return sendAgain, ""
	case ambiguous:
		if !e.idempotent && !e.identified {
			return giveUp, "it is not idempotent"
		}
		// Only the deadline limits a call with an id. For an unresponsive peer, MayYield has
		// already charged the budget.
		if e.identified || e.lost == rpcwire.Unresponsive {
			r.repeats++
			return r.reroute(e), ""
		}
		if do, why = r.repeat(e); do == sendAgain {
			do = r.reroute(e)
		}
		return do, why
	case erred:
		if !e.retryable() {
			return finish, ""
		}
		if do, why = r.repeat(e); do == sendAgain {
			*r = route{repeats: r.repeats}
		}
		if do == giveUp {
			do = finish
		}
		return do, why
	}
	return finish, ""
}

// reroute picks the destination after an attempt that was not executed or may be retried. It
// follows a redirect immediately. It redials a broken connection once, because the process may be
// alive and a refused dial is cheap. After that it tries the fallback owners in order.
func (r *route) reroute(e event) action {
	switch {
	case e.outcome == redirect && e.owner != "" && e.owner != r.hint && r.hops < maxHops:
		*r = route{repeats: r.repeats, hint: e.owner, hops: r.hops + 1}
		return sendAgain
	case e.outcome == reachable && r.hops < maxHops:
		*r = route{repeats: r.repeats, bypassed: e.rank, hops: r.hops + 1}
		return sendAgain
	case e.lost == rpcwire.NotLost || e.owners < 2 || r.hint != "":
	case e.lost == rpcwire.BrokeInFlight && !r.redialed:
		r.redialed = true
		return sendAgain
	case r.bypassed+1 < min(routing.MaxOwners, e.owners):
		r.bypassed++
		return sendAgain
	}
	*r = route{repeats: r.repeats}
	return awaitChange
}

// repeat decides whether the policy and budget allow a retry, and returns sendAgain, askBudget or
// giveUp. Calls made by the handler of a retried call are not retried, so that retries do not
// multiply along a call chain.
func (r *route) repeat(e event) (do action, why string) {
	switch {
	case e.unresolved && e.refused: // giving up would leave the outcome unknown
	case e.nested:
		return giveUp, "it serves a call that is itself a retry"
	case r.repeats >= e.retries:
		return giveUp, "its retries are used up"
	case e.budget == notAsked:
		return askBudget, ""
	case e.budget == denied:
		return giveUp, "the node's budget for retries is used up"
	}
	r.repeats++
	return sendAgain, ""
}

// retryable reports whether the error reply in e allows a retry.
func (e *event) retryable() bool {
	switch {
	case e.after < 0:
		return false
	case e.code == rpc.ResourceExhausted: // without a delay, it may be a permanent quota
		return e.refused || e.after > 0 && e.idempotent
	}
	return e.code == rpc.Unavailable && e.idempotent
}
