package runtime

import (
	"time"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/entities/backend"
)

// steps returns nil unless the call is traced and has participants.
func (c *call) steps() *rpcstate.Steps { return rpcstate.OfInfo(c.Info).Transaction.Steps }

func (c *call) traceParticipants(count int) {
	state := rpcstate.OfInfo(c.Info)
	if state.Traced && state.Transaction.Steps == nil {
		state.Transaction.Participants, state.Transaction.Steps = uint8(count), new(rpcstate.Steps)
	}
}

// traceCommit records a wait for a commit, which the call may have given up. pending is nil for a backoff.
func (c *call) traceCommit(pending *backend.Pending, began time.Time) {
	rpcstate.OfInfo(c.Info).Transaction.CommitWait += time.Since(began)
	if c.steps() == nil || pending == nil {
		return
	}
	s := rpcstate.Step{Name: rpcstate.StepCommit, Began: began}
	select {
	case <-pending.Done:
		s.Conflict, s.Err = pending.Err == backend.ErrRolledBack, pending.Err
	default:
		s.Err = c.Err()
	}
	c.steps().Add(s)
}
