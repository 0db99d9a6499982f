package rpc

import (
	"sync/atomic"
	"time"
)

// AttemptObserver is told how a call gets on between its start and its answer. See Call.Attempts.
type AttemptObserver interface {
	// Attempted is called after each attempt and after each wait, from any goroutine. It must not
	// block. The call returns only after the last of them.
	Attempted(a Attempt)
}

// Attempt is one attempt at a call, or a wait between two.
type Attempt struct {
	Began, Ended time.Time
	Outcome      AttemptOutcome
	Node         string // the node that was asked; empty for a wait
	Owner        string // the owner that the node named, if it redirected the call; may be empty
	Hedge        bool   // the attempt ran beside another one that took long
	Err          error  // why there is no reply; nil if there is one, and for a wait
}

// AttemptOutcome is how an attempt ended, in a word or two.
type AttemptOutcome string

// The outcomes of attempts.
const (
	AttemptAnswered   AttemptOutcome = "answered"   // by the handler, with a reply or an error
	AttemptRedirected AttemptOutcome = "redirected" // the node does not own the key
	AttemptRefused    AttemptOutcome = "refused"    // the node did not execute the call, because of its load for example
	AttemptUnsent     AttemptOutcome = "unsent"     // the node could not be reached
	AttemptUnknown    AttemptOutcome = "unknown"    // nobody knows whether the call was executed
	AttemptTakenOver  AttemptOutcome = "taken over" // answered in place of an owner that is gone
	AttemptRelayed    AttemptOutcome = "relayed"    // answered by the owner, whom only the next owner could reach
	AttemptSpilled    AttemptOutcome = "spilled"    // answered in place of an owner with too many calls
	AttemptWaited     AttemptOutcome = "waited"     // no attempt: the call waited before the next one
)

// reach records whether a call may have been executed.
//
// Invariant: copies belongs to the Call at copies.of. Its word has the turn of the latest use of
// that Call, and a bit that says whether any copy of it was executed. So a copy that outlives the
// call changes nothing for the next use.
type reach struct {
	here   bool // an attempt at this very Call
	turn   uint64
	copies *copies // nil, or turn is 0: copies are not tracked
}

// copies is what the copies of a Call share.
type copies struct {
	of   *Call
	word atomic.Uint64
}

// MarkReached records that the call, or an attempt at it, may have been executed. Callers
// (packages that carry calls) call it.
func (c *Call) MarkReached() {
	c.reach.here = true
	if turn := c.reach.turn; turn != 0 {
		c.reach.copies.word.CompareAndSwap(turn<<1, turn<<1|1)
	}
}

// Reached reports whether the call may have been executed. It covers every attempt at the call and
// the copies tracked by TrackCopies. A client interceptor that wants to call next again can check
// here whether that is safe.
func (c *Call) Reached() bool {
	r := &c.reach
	return r.here || r.turn != 0 && r.copies.word.Load() == r.turn<<1|1
}

// TrackCopies makes Reached cover the copies that client interceptors make of the call. Callers
// (packages that carry calls) call it before the interceptors run.
func (c *Call) TrackCopies() {
	r := &c.reach
	if r.copies == nil || r.copies.of != c {
		r.copies = &copies{of: c}
	}
	r.turn = r.copies.word.Load()>>1 + 1
	r.copies.word.Store(r.turn << 1)
}

func (c *Call) release() {
	shared := c.reach.copies
	*c = Call{}
	if shared != nil && shared.of == c {
		c.reach.copies = shared // for the next use, which then costs no allocation
	}
	calls.Put(c)
}
