package runtime

import (
	"time"

	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/kernel/txntrace"
)

// traceCommit records a wait for a commit, which the call may have given up. pending is nil for a backoff.
func (c *call) traceCommit(pending *backend.Pending, began time.Time) {
	c.Trace.AddCommitWait(began)
	if c.Trace.Steps() == nil || pending == nil {
		return
	}
	s := txntrace.Step{Name: txntrace.StepCommit, Began: began}
	select {
	case <-pending.Done:
		s.Conflict = pending.Err == backend.ErrRolledBack
		s.Err = pending.Err
	default:
		s.Err = c.Err()
	}
	c.Trace.Steps().Add(s)
}
