package exit

import "time"

const (
	// closeLifetime is how long an orderly close counts.
	closeLifetime = time.Second
	// sameClose is the longest time between two observations of one event. A process has several connections, and reports take time.
	sameClose = 100 * time.Millisecond
)

// state is what a node has found out about a process.
type state uint8

const (
	presumedAlive state = iota
	checking            // it has closed a connection, and a part of the proof is missing
	proved
)

// proof holds the evidence about one process. It is pure: a value, whose events return its successor. All times count from one origin.
//
// Invariant: only all three parts, for the same close and before its expiry, lead to proved.
// No event leads back: the prover starts over with the zero value once the omission has ended.
type proof struct {
	expiry      time.Duration // of the latest close; it also identifies the attempt that this close has started
	isChecked   bool          // part 2
	isConfirmed bool          // part 3
	isProved    bool
}

func (p proof) state(now time.Duration) state {
	switch {
	case p.isProved:
		return proved
	case now < p.expiry:
		return checking
	}
	return presumedAlive
}

// closed applies an orderly close that counts until expiry. It reports whether that starts a new attempt.
func (p proof) closed(now, expiry time.Duration) (_ proof, isNew bool) {
	expiry = min(expiry, now+closeLifetime)
	if p.isProved || expiry <= now || p.expiry != 0 && expiry <= p.expiry+sameClose {
		return p, false
	}
	return proof{expiry: expiry}, true
}

// checked records that this node's own dial was refused and its pings went unanswered, during the attempt with that expiry.
func (p proof) checked(now, attempt time.Duration) proof {
	if p.accepts(now, attempt) {
		p.isChecked = true
		p.isProved = p.isConfirmed
	}
	return p
}

// confirmed records that another member has found the same.
func (p proof) confirmed(now, attempt time.Duration) proof {
	if p.accepts(now, attempt) {
		p.isConfirmed = true
		p.isProved = p.isChecked
	}
	return p
}

func (p proof) accepts(now, attempt time.Duration) bool {
	return attempt == p.expiry && p.state(now) == checking
}
