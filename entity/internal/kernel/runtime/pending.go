package runtime

import (
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// strayWait is how long a run waits for the goroutines that its handler has left behind, with HostConfig.Faults.
const strayWait = 100 * time.Microsecond

// operations tells whether a handler has waited for all of its work.
//
// Invariant: a run that is abandoned before its effects are complete fails.
type operations struct {
	pending   atomic.Int32
	abandoned atomic.Bool // an operation was pending when the handler returned, or has been refused since
	staged    atomic.Bool // the run is a participant's, and its effects have joined the transaction
}

// BeginOperation implements callid.Parent.
func (r *Run) BeginOperation() { r.operations.pending.Add(1) }

// EndOperation implements callid.Parent.
func (r *Run) EndOperation() { r.operations.pending.Add(-1) }

// NoteReturn fails the run if one of its operations is pending. Call it as soon as the application's code has returned.
func (r *Run) NoteReturn() {
	if r.operations.pending.Load() > 0 {
		r.abandon()
	}
}

func (r *Run) abandon() {
	r.operations.abandoned.Store(true)
	if r.operations.staged.Load() {
		r.txn.parent.abandon()
	}
}

// finish refuses further operations, and waits for those that use the run's data. It returns the run's error, given
// that of its handler.
func (r *Run) finish(err error) error {
	r.mu.Lock()
	r.returned = true
	r.mu.Unlock()
	r.NoteReturn()
	r.awaitParticipants()
	if failed := r.awaitReads(); failed != nil {
		return failed
	} else if r.txn != nil && r.txn.fatal != nil {
		return r.txn.fatal
	} else if err != nil {
		return err
	}
	k := r.call.kind
	if inGo := k.cfg.AnyMethod == nil && !k.cfg.Trusted; inGo && k.host.faults {
		time.Sleep(strayWait)
	}
	return r.checkAbandoned()
}

// checkAbandoned fails if the effects may lack a part of the handler's work.
func (r *Run) checkAbandoned() error {
	c := r.call
	if !r.operations.abandoned.Load() || c.kind.cfg.Trusted {
		return nil
	}
	c.kind.log.Error().Str("method", c.Info.Method).Str("key", c.Key[:min(len(c.Key), 128)]).
		Msg("call failed: the entity's handler returned while an operation was pending")
	return rpc.Errorf(rpc.Internal, "the handler of %s returned while an operation was pending, so the call has no effect; "+
		"wait for all goroutines that use its context", c.Info.Method)
}
