package caller

import (
	"time"

	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/rpc"
)

// maxHops is how often a call follows a NotOwner before it waits for the tables to agree.
const maxHops = 2

// route is where a call stands between two attempts. next decides where it goes.
//
// Invariant: only next changes a route, and next does no more than that: it sends nothing, reads no
// clock and takes no lock. So each decision can be written down as a transcript, and those in
// testdata/route.txt are tests. past is above 0 only if this node could not reach the owners before
// it, or bypasses one because another owner has confirmed that it is gone.
type route struct {
	repeats  int    // attempts that added to the load
	hint     string // the owner that a peer named; empty: the owner is that of this node's table
	hops     int    // hints followed
	past     int    // owners bypassed
	redialed bool   // the connection to the owner broke and was dialed again
}

// event is what happened to a call, with what its next step depends on.
type event struct {
	outcome outcome
	lost    rpcwire.Loss // how the attempt lost its peer
	owner   string       // redirect: the owner that the peer named, if this node can reach it
	owners  int          // nodes that may be asked for the key; less than 2: only the owner

	// Of an answer that another attempt may not get:
	code    rpc.Code
	after   time.Duration // for how long the answer asks to wait; negative: for ever
	refused bool          // the node refused the call before any handler ran

	// Whether an attempt more is allowed where that adds to the load:
	idempotent bool // the call may be executed more than once
	nested     bool // it serves a call that was itself sent again
	retries    int  // how many such attempts the call's policy allows
	budget     budgetAnswer
}

// outcome is the outcome of one attempt.
type outcome uint8

const (
	done      outcome = iota // answered: with a reply, or an error that stands
	unsent                   // provably not executed: may be sent again
	redirect                 // not executed, and the peer named the owner
	missing                  // not executed: the peer serves no such method
	ambiguous                // nobody knows whether it was executed
	erred                    // answered with an error that may not come again
	bypassed                 // not made, because calls go past the owner now
)

// budgetAnswer is what the node's budget for retries says.
type budgetAnswer uint8

const (
	notAsked budgetAnswer = iota
	allowed
	denied
)

// action is what a call does next.
type action uint8

const (
	finish      action = iota // it ends with the outcome of the last attempt
	giveUp                    // it ends, and its outcome is unknown
	sendAgain                 // it is sent again at once, to the node that the route leads to
	awaitChange               // it waits for the tables to change, and begins anew
	askBudget                 // it asks the budget, and then next once more
)

// next moves the route on after an event, and returns what the call does. why completes "it is not
// tried again, as ..." where the call gives up.
func (r *route) next(e event) (do action, why string) {
	switch e.outcome {
	case unsent, redirect:
		return r.elsewhere(e), ""
	case bypassed:
		r.past = 1
		return sendAgain, ""
	case ambiguous:
		if !e.idempotent {
			return giveUp, "it is not idempotent"
		}
		if e.lost == rpcwire.Unresponsive { // the budget was asked when the peer fell silent
			r.repeats++
			return r.elsewhere(e), ""
		}
		if do, why = r.repeat(e); do == sendAgain {
			do = r.elsewhere(e)
		}
		return do, why
	case erred:
		if !e.mayPass() {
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

// elsewhere returns what follows an attempt that was not executed, or may be repeated. The owner
// that a peer named is asked at once. So is a peer whose connection broke, since the process may be
// alive: a dial finds out, and costs next to nothing if it is not. Then the next owners follow.
func (r *route) elsewhere(e event) action {
	switch {
	case e.outcome == redirect && e.owner != "" && e.owner != r.hint && r.hops < maxHops:
		*r = route{repeats: r.repeats, hint: e.owner, hops: r.hops + 1}
		return sendAgain
	case e.lost == rpcwire.NotLost || e.owners < 2 || r.hint != "":
	case e.lost == rpcwire.BrokeInFlight && !r.redialed:
		r.redialed = true
		return sendAgain
	case r.past+1 < min(routing.MaxOwners, e.owners):
		r.past++
		return sendAgain
	}
	*r = route{repeats: r.repeats}
	return awaitChange
}

// repeat returns whether the call may be sent once more although that adds to the load: sendAgain,
// askBudget or giveUp. A call on behalf of one that was itself sent again is not repeated, so that
// retries do not multiply along a chain.
func (r *route) repeat(e event) (do action, why string) {
	switch {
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

// mayPass reports whether another attempt may succeed after an error was returned.
func (e *event) mayPass() bool {
	switch {
	case e.after < 0:
		return false
	case e.code == rpc.ResourceExhausted: // a quota would not have named a time
		return e.refused || e.after > 0 && e.idempotent
	}
	return e.code == rpc.Unavailable && e.idempotent
}
