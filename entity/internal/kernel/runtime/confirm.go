package runtime

import (
	"cmp"
	"sync/atomic"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/rpc"
)

// This file keeps a query's authorization valid for all that the query reads.
//
// A query and its check run on a snapshot, but what they read of other entities is newer than that snapshot. A permission
// that the check reads may be meant for a later state, and data that the handler reads may be guarded by a later state. So
// each such read is followed by a confirmation that the snapshot is still current. If it is not, the query runs again.
//
// That one rule covers plain and watched queries, participants, and the visits of a page. A method needs no confirmation,
// because it holds its entity's turn, and its commit checks the versions. A query on loans leaves that check to its commit too.
//
// Package access confirms that the other entities which one check reads are consistent with each other.

// confirmation is a call's state under that rule.
//
// Invariant: a run that has set failure gives its caller nothing but that error.
type confirmation struct {
	required    atomic.Bool               // see Run.RequireConfirmation
	unseenReads atomic.Bool               // see Run.NoteUnseenReads
	laterReads  atomic.Int32              // of the current run; all reads of one Check count as one
	failure     atomic.Pointer[rpc.Error] // of the current run or its participants; only the called entity's call has one
}

// RequireConfirmation records that a check of the run's state decides what the caller may see. Call it once per run.
func (r *Run) RequireConfirmation() {
	if c := r.call.confirmation; c != nil {
		c.required.Store(true)
		c.laterReads.Store(0)
	}
}

// ConfirmCheck follows a Check that has admitted someone. It fails if the query must run again.
func (r *Run) ConfirmCheck() error {
	if !r.MadeCalls() || !r.needsConfirmation() {
		return nil
	}
	r.confirm()
	return r.confirmationFailure()
}

// AfterCall implements callid.Parent. A read on a user's behalf has had its own check, and a plain service has no versions.
func (r *Run) AfterCall(method string, forUser bool) {
	if !forUser && r.needsConfirmation() && r.call.kind.host.env.Catalog.KindOf(r.Root().call, method) != nil {
		r.AfterRead()
	}
}

// AfterRead follows a read of something that is newer than the run's snapshot, before the handler gets the result.
func (r *Run) AfterRead() {
	// All reads of a Check share one ConfirmCheck, because a Check may decide about thousands of users.
	if r.needsConfirmation() && !r.IsChecking() && !r.Returned() {
		r.confirm()
	}
}

func (r *Run) needsConfirmation() bool {
	root := r.Root().call
	return root.confirmation != nil && (root.confirmation.required.Load() || r.call.confirmation.required.Load())
}

// NoteUnseenReads records that the handler is about to make reads whose ends the node does not see. So one confirmation
// follows the whole handler.
func (r *Run) NoteUnseenReads() {
	if r.needsConfirmation() && !r.IsChecking() {
		r.call.confirmation.unseenReads.Store(true)
	}
}

// confirm checks the snapshot after a later read.
func (r *Run) confirm() {
	root := r.Root().call
	root.confirmation.laterReads.Add(1)
	if r.IsParticipant() {
		r.call.confirmation.laterReads.Add(1)
	}
	commitChecks := r.HasLoans() && r.Root().txn.checksVersions
	if commitChecks || r.confirmationFailure() != nil {
		return
	}
	unchanged, err := r.Root().IsCurrent()
	switch {
	case err != nil:
		root.confirmation.failure.Store(rpc.Errorf(rpc.Unavailable, "cannot confirm the authorization for %s: %v", root, err))
	case !unchanged:
		root.confirmation.failure.Store(rpc.Errorf(rpc.Aborted, "%s has changed since its caller was checked", root))
	}
}

// IsCurrent reports whether no entity of a query's snapshot has changed. That includes the participants without a check of
// their own, because the called entity's check guards them.
func (r *Run) IsCurrent() (bool, error) {
	c := r.call
	if r.txn != nil {
		return r.txn.Unchanged()
	}
	unchanged, err := c.kind.backend.Unchanged(c, []backend.Known{{Call: &c.Call, Key: c.Key, Version: r.input.Version}})
	return err == nil && unchanged[0], err
}

// OnLatest calls use with another run of a query without participants, on the latest committed state. It calls use again if a
// commit overtakes a read of rows.
func (r *Run) OnLatest(use func(*Run) error) (err error) {
	failure := r.call.kind.Read(r.Call(), func(s backend.Snapshot) {
		latest := &Run{call: r.call, input: s}
		latest.observe(r.Reads())
		err = latest.finish(use(latest))
	})
	return cmp.Or(failure, err)
}

func (r *Run) confirmationFailure() error {
	if failure := r.Root().call.confirmation.failure.Load(); failure != nil {
		return failure
	}
	return nil
}

// confirmResult follows the handler, and fails if the caller must not get the handler's reply or error.
//
// After two later reads, the first may have been a permission that was revoked before the second. So the check runs again.
// An SDK's check shares the handler's request, which is why the reads of the two are not told apart.
func (r *Run) confirmResult() error {
	state := r.call.confirmation
	unseenReads := state.unseenReads.Swap(false)
	if unseenReads {
		r.confirm()
	}
	if err := r.confirmationFailure(); err != nil {
		return err
	}
	atMostOneRead := state.laterReads.Load() < 2 && !unseenReads
	if atMostOneRead || !state.required.Load() || r.prechecked || r.refused {
		return nil
	}
	req, err := r.call.request()
	if err != nil {
		return err
	}
	again := &Run{call: r.call, input: r.input, txn: r.txn}
	return again.finish(r.call.kind.hooks.Guard.CheckAgain(again, req))
}

// takeFailure ends a run. The error is Aborted if a commit has overtaken that run. c may be nil.
func (c *confirmation) takeFailure() error {
	if c == nil || c.failure.Load() == nil {
		return nil
	}
	return c.failure.Swap(nil)
}
