package rpc

import (
	"time"
)

// AttemptObserver observes the attempts of a call, for example to trace them. See Call.Attempts.
type AttemptObserver interface {
	// Attempted is called after each attempt and each backoff, from any goroutine, and always
	// before the call returns. It must not block.
	Attempted(a Attempt)
}

// Attempt describes one attempt of a call, or the backoff between two attempts.
type Attempt struct {
	Began, Ended time.Time
	// Outcome is one of:
	//
	//   - "answered": the handler returned a reply or an error
	//   - "redirected": the node does not own the key
	//   - "refused": the node rejected the call, for example because it is overloaded
	//   - "unsent": the node was unreachable
	//   - "unknown": the call may or may not have been executed
	//   - "taken over": a fallback owner answered because the owner is down
	//   - "relayed": the owner answered through a fallback owner, which could reach it
	//   - "spilled": a fallback owner answered because the owner is overloaded
	//   - "waited": not an attempt, but the backoff before the next one
	Outcome string
	Node    string // the node that the attempt was sent to; empty for a backoff
	Owner   string // the owner named in a redirect; may be empty
	Hedge   bool   // the attempt is a hedge, sent while a slow attempt was still in flight
	Err     error  // nil if there is a reply, and for a backoff
}
