package runtime

// step is what the driver does next for a call.
type step uint8

const (
	lookUp     step = iota // read the stored outcome; report lookedUp
	takeTurn               // wait in the mailbox and run the handler; report ran, forwarded or rolledBack
	commit                 // commit the run's effects; report committed, rolledBack, lost or revised
	backOff                // pause before the store is used again; report backedOff
	checkRerun             // report rerunChecked

	// The final steps.
	reply    // answer with the stored or forwarded outcome if there is one, and else with that of the latest run
	redirect // the call has had no effect; its caller retries at the owner
	abort    // it has had no effect, but cannot run again
	giveUp   // a commit of it may still succeed, and nobody can find out
)

// machine is the life of one call. It is pure: the driver in call.go performs each step, and reports the
// result. testdata/calls.txt has its transcripts. The driver may also fail a call at any step, and then
// asks mayBeApplied.
//
// Invariant: a call reaches reply only with an outcome that the backend has confirmed, and that no
// delayed commit of the same call can contradict.
type machine struct {
	// These describe the call. All are false for an in-memory kind, which has no retries to detect.
	message    bool // it delivers a message, which its commit consumes; it needs no stored outcome
	repeatable bool // its handler recognizes its own changes; it needs no stored outcome
	oneWay     bool // no caller retries it
	explicit   bool // its id is an idempotency key
	idempotent bool // its method is
	retry      bool // another attempt may have been executed

	// These describe the latest run.
	record     bool // its commit stores its outcome
	failed     bool
	confirming bool // it has committed without storing its outcome, and now looks for that of another attempt

	rollbacks int32
	runs      int32
	unknown   int32 // commits whose outcome is unknown
}

// result classifies a run.
type result uint8

const (
	changed result = iota
	unchanged
	failedPermanently
	failedTransiently // a retry may succeed
	refused           // its user is not admitted, or has no room for its outcome
)

// obstacles are the facts that can keep a call from running again.
type obstacles struct {
	streamed bool // the caller has received chunks
	expired  bool // the store no longer accepts the call's id
	foreign  bool // another node owns the key
	failover bool // this node serves the call as a fallback owner
}

// maxFailoverRuns is how often a fallback owner runs a call before it redirects it. A busy owner
// would otherwise win every conflict.
const maxFailoverRuns = 3

func (m *machine) start() step {
	if m.mayBeDuplicate() {
		return lookUp
	}
	return takeTurn
}

// mayBeDuplicate reports whether another attempt may well have applied the call.
func (m *machine) mayBeDuplicate() bool { return m.mayBeApplied() || m.explicit }

// mayBeApplied reports whether the caller of a failed call must be told that its outcome is unknown. A
// message can always be delivered again.
func (m *machine) mayBeApplied() bool {
	return (m.retry || m.unknown > 0) && !m.message && !m.repeatable
}

func (m *machine) lookedUp(found bool) step {
	switch {
	case !found && m.confirming && m.failed && m.unknown > 0: // nothing keeps the lost commit from succeeding
		return giveUp
	case found || m.confirming:
		return reply
	case m.rollbacks > 0:
		return checkRerun
	}
	return takeTurn
}

// ran always leads to a commit, because even an error may be due to a stale state.
func (m *machine) ran(r result) step {
	m.runs++
	return m.revised(r)
}

// revised reports that the latest run has failed after all, because its effects are invalid.
func (m *machine) revised(r result) step {
	m.record = m.storesOutcome(r)
	m.failed = r >= failedPermanently
	return commit
}

func (m *machine) storesOutcome(r result) bool {
	switch {
	case m.message, m.repeatable, r == refused:
		return false
	case r == changed:
		return true
	case r == failedTransiently && (m.explicit || m.idempotent): // the caller will retry with the same id
		return false
	}
	return m.mayBeDuplicate() // this keeps an earlier attempt from committing later
}

func (m *machine) committed() step {
	// The run may have seen the changes of another attempt, whose outcome then counts.
	if m.confirming = !m.record && m.mayBeDuplicate(); m.confirming {
		return lookUp
	}
	return reply
}

// lost reports a commit with an unknown outcome.
func (m *machine) lost() step {
	m.unknown++
	return m.rolledBack()
}

// rolledBack reports a conflict, or the failed commit of an earlier call that this one builds on.
func (m *machine) rolledBack() step {
	m.rollbacks++
	if m.unknown > 0 {
		return backOff
	} else if m.runs > 0 { // the conflict may have been with another attempt
		return lookUp
	}
	return checkRerun
}

// forwarded reports that the state has a newer schema, and whether another member has answered the call.
func (m *machine) forwarded(answered bool) step {
	if answered {
		return reply
	}
	return takeTurn
}

// forwardLost reports that such a member has failed, and may have applied the call.
func (m *machine) forwardLost() { m.unknown++ }

func (m *machine) backedOff() step { return lookUp }

func (m *machine) rerunChecked(o obstacles) step {
	contended := o.foreign && (!o.failover || m.runs >= maxFailoverRuns)
	switch {
	case o.streamed && m.unknown == 0:
		return abort
	case (o.expired || contended) && m.unknown == 0 && !m.oneWay:
		return redirect
	case o.streamed || o.expired:
		return giveUp
	}
	return takeTurn
}
