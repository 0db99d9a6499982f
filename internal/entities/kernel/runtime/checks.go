package runtime

// This file has the kernel's side of Guard.

// Check calls check with the run's effects forbidden and its cache disabled. It reports whether check has tried to add effects.
func (r *Run) Check(check func()) (triedEffects bool) {
	r.mu.Lock()
	r.checking = true
	r.mu.Unlock()
	check()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checking = false
	return r.effectInQuery
}

// IsChecking reports whether Check is in progress.
func (r *Run) IsChecking() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.checking
}

// IsPrechecked reports whether Query.Precheck has taken the place of Guard.CheckRun.
func (r *Run) IsPrechecked() bool { return r.prechecked }

// NoteCall records that the handler reads another entity; see MadeCalls.
func (r *Run) NoteCall() { r.madeCalls.Store(true) }

// Reject keeps the outcome of the run's call from being stored, and returns err, which the caller must return. In a
// participant, it also fails the whole transaction.
func (r *Run) Reject(err error) error {
	if r.IsParticipant() {
		r = r.txn.parent
		r.txn.fatal = err
	}
	r.refused = true
	return err
}

// resultOverhead is about what the store needs for a call's result beside its key and its reply, in bytes.
const resultOverhead = 128

// chargeOutcome tells the guard about the outcome that the call is about to store.
func (c *call) chargeOutcome() error {
	k := c.kind
	if k.hooks.Guard == nil || !c.machine.record || !k.cfg.Durable {
		return nil
	}
	outcome := &c.run.effects.Outcome
	bytes := resultOverhead + len(c.Key) + len(outcome.Reply)
	if outcome.Err != nil {
		bytes += len(outcome.Err.Message) + len(outcome.Err.Detail)
	}
	if bytes <= int(c.charged) {
		return nil
	}

	lifetime := k.host.retention
	if !c.ID.Explicit() {
		lifetime = c.ID.Expires.Sub(k.backend.Now())
	}
	if err := k.hooks.Guard.ChargeOutcome(&c.Call, bytes-int(c.charged), lifetime); err != nil {
		return c.run.Reject(err)
	}
	c.charged = int32(bytes)
	return nil
}
