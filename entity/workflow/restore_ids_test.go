package workflow_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/rpc"
)

// A pending message starts a run, which has a child.
func TestRestoreRepeatsStepsWithTheirIDs(t *testing.T) {
	runHarness(t, func(h *harness) {
		ctx := h.t.Context()
		ids := make(chan string, 10)
		h.deploy(func(run *workflow.Run, depth int) (string, error) {
			_, err := workflow.Step(run, "charge", func(a *workflow.Attempt) (bool, error) {
				ids <- a.ID
				return true, nil
			})
			if err != nil || depth == 0 {
				return "", err
			}
			return h.job.Call(run, "child", "child", depth-1)
		})
		stepIDs := func() []string {
			both := []string{<-ids, <-ids}
			h.awaitStatus("parent", "completed", "")
			return both
		}
		h.succeed(h.add.Call(ctx, h.n, "payer", new(2)))
		h.succeed(h.move.Send(ctx, h.n, "payer", &transfer{To: "parent"}, rpc.After(time.Second)))
		var file bytes.Buffer
		h.must(backup.Write(ctx, h.store, &file))
		first := stepIDs()

		summary, err := backup.Verify(bytes.NewReader(file.Bytes()))
		h.must(err)
		h.succeed(backup.Restore(ctx, h.store, &file, summary, true))
		if again := stepIDs(); !slices.Equal(again, first) || first[0] == first[1] {
			h.t.Errorf("the steps had the ids %v, and after the restore %v", first, again)
		}

		h.deleteRun("parent")
		h.deleteRun("child")
		h.succeed(h.move.Send(ctx, h.n, "payer", &transfer{To: "parent"}))
		if other := stepIDs(); other[0] == first[0] || other[1] == first[1] {
			h.t.Errorf("new runs have the step ids %v, like the deleted ones: %v", other, first)
		}
	})
}
