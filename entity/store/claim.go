package store

import "time"

// MaxKinds bounds the cost of Claim and Backlog, because senders choose the names of kinds. A store may stop
// after it has examined this many kinds with pending messages.
const MaxKinds = 256

// ClaimRequest holds the arguments of Store.Claim. The kind of a message is its Target.Kind.
//
// Kinds take turns: in the order of their names, beginning at Cursor and wrapping around, each yields its
// deliverable message with the earliest NextAttempt, until Limit or MaxBytes is reached. A kind drops out
// when it has no more, or has reached its own limit. So no kind waits for the older backlog of another.
type ClaimRequest struct {
	// Limit is the maximum number of messages of all kinds together.
	Limit int
	// MaxBytes, if positive, ends the claim with the message at which the sum of Message.Size reaches it. So it
	// lets at least one message through. A store may have a lower bound of its own.
	MaxBytes int
	// Lease is how long other claims skip the returned messages.
	Lease time.Duration
	// KindLimits has the maximum number of messages of some kinds. A limit of 0 skips the kind.
	KindLimits map[string]int
	// DefaultKindLimit is the limit of each kind that is not in KindLimits. 0 skips all of those.
	DefaultKindLimit int
	// Cursor is the Claims.Cursor of the caller's previous claim, or empty. With it, the turns continue
	// from one claim to the next.
	Cursor string
}

// KindLimit returns the maximum number of messages of a kind. It is 0 if r skips the kind.
func (r *ClaimRequest) KindLimit(kind string) int {
	limit, named := r.KindLimits[kind]
	if !named {
		limit = r.DefaultKindLimit
	}
	return max(limit, 0)
}

// Claims is the result of Store.Claim.
type Claims struct {
	Messages []Message // in the order of their turns
	// Next is the earliest NextAttempt of the pending messages that are not Blocked, except those in Messages
	// and those of skipped kinds. It is zero if there are none. A kind that has only reached its limit is not
	// skipped. If the store has stopped at MaxKinds, Next is not after Now, and Cursor leads to the other kinds.
	Next time.Time
	// Cursor is the lowest name that the kind with the next turn can have.
	Cursor string
	Now    time.Time
}

// Size returns the number of bytes that count towards ClaimRequest.MaxBytes.
func (m *Message) Size() int { return len(m.Body) + len(m.Header) + len(m.Reply) }
