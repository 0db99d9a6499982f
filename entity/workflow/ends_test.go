package workflow_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
)

func TestContinueAsNewInABranchPausesTheRun(t *testing.T) {
	runHarness(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			_, _ = workflow.Branch(run, func(run *workflow.Run) (string, error) { return "", run.ContinueAsNew(1) }).Result()
			return "caught", nil
		}, "x")
		h.awaitStatus("x", "paused", "has returned ContinueAsNew")
	})
}

// The signals fill one commit, so the run's end needs another.
func TestUnreadSignalsReturnOnceDespiteACrash(t *testing.T) {
	runHarness(t, func(h *harness) {
		id := h.startOwner()
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			workflow.Branch(run, receiver)
			workflow.Branch(run, receiver)
			return h.step(run, "work", time.Minute, nil)
		}, id)
		h.awaitSteps(1)
		for range 2 {
			h.must(h.job.Signal(h.t.Context(), h.n, id, "m", strings.Repeat("x", 600_000)))
		}
		time.Sleep(10 * time.Second) // The branches take them.

		owner := h.links["b"]
		committed, notify := context.WithCancel(h.t.Context())
		defer notify()
		owner.intercept(func(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
			defer notify()
			defer owner.Set(faultstore.Faults{Down: true})
			return owner.Store.Commit(ctx, txns)
		})
		<-committed.Done()
		h.crash("b")
		if s := h.status(id); s.Signals != 2 {
			h.t.Fatalf("after the crash: %+v; want an open run with both signals", s)
		}
		h.wantResult(id, "work")
		if unread := h.status(id).Unread; unread != 2 {
			h.t.Errorf("%d signals are unread; want 2", unread)
		}
	})
}
