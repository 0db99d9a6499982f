package workflow_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/rpc"
)

var errDeclined = rpc.Errorf(rpc.InvalidArgument, "declined")

// stubborn is a step that succeeds after 3 s, even if it is canceled.
func stubborn(run *workflow.Run) (string, error) {
	return workflow.Step(run, "charge", func(*workflow.Attempt) (string, error) {
		<-time.After(3 * time.Second)
		return "charged", nil
	})
}

func deadline(run *workflow.Run) (string, error) { return "late", run.Sleep("deadline", time.Minute) }

func raceOf(a, b func(*workflow.Run) (string, error)) function {
	return func(run *workflow.Run, _ int) (string, error) {
		first, err := workflow.Race(run, workflow.Branches[string]{"a": a, "b": b})
		return first.Value, err
	}
}

func (h *harness) cancelSoon(id string, fn function) {
	h.deploy(fn, id)
	<-time.After(time.Second)
	h.must(h.job.Cancel(h.t.Context(), h.n, id))
}

func TestCancellationHidesNoOutcome(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.cancelSoon("charged", raceOf(stubborn, deadline))
		h.wantResult("charged", "charged")

		failsToRefund := func(run *workflow.Run) (string, error) {
			_ = run.Sleep("hold", time.Hour)
			return h.step(run, "refund", 5*time.Second, errDeclined, workflow.Shield())
		}
		for id, fn := range map[string]function{
			"beside a canceled branch":  raceOf(deadline, failsToRefund),
			"beside a completed branch": raceOf(stubborn, failsToRefund),
			"in the background": func(run *workflow.Run, _ int) (string, error) {
				workflow.Branch(run, failsToRefund)
				return deadline(run)
			},
		} {
			h.cancelSoon(id, fn)
			h.awaitStatus(id, "failed", "declined")
		}
	})
}

func TestErrorOfAllHasNestedOutcomes(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		book := func(run *workflow.Run) (string, error) { return h.step(run, "book", time.Minute, nil) }
		decline := func(run *workflow.Run, _ int) (string, error) { return h.step(run, "pay", time.Second, errDeclined) }
		h.deploy(func(run *workflow.Run, _ int) (unknown string, _ error) {
			_, err := workflow.All(run, []function{decline, raceOf(deadline, book)}, 0, func(run *workflow.Run, f function) (string, error) { return f(run, 0) })
			for _, o := range workflow.Outcomes(err) {
				if step, ok := errors.AsType[*workflow.StepError](o.Err); ok && step.Unknown && step.StepID != "" {
					unknown += o.Name
				}
			}
			return unknown, nil
		}, "k")
		h.wantResult("k", "1/b")
	})
}

func TestCallThatNobodyServesIsWithdrawn(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		typo := func(run *workflow.Run) (string, error) {
			return workflow.Call(run, "add", entity.NewMethod[int, string](entity.New[int]("counter"), "Ad"), "c", nil)
		}
		child := func(run *workflow.Run) (string, error) {
			return workflow.New[int, string]("jbo").Call(run, "child", "", 0)
		}
		h.deploy(raceOf(typo, deadline), "first")
		h.cancelSoon("behind it", raceOf(typo, deadline))
		h.awaitStatus("behind it", "canceled", "")
		if h.status("first").Ended() {
			h.t.Error("the second call has waited for the first")
		}
		h.awaitStatus("first", "completed", "")
		h.cancelSoon("child", raceOf(child, deadline))
		h.awaitStatus("child", "canceled", "")
	})
}

func TestRejectedInputLeavesItsIDFree(t *testing.T) {
	runHarness(t, func(h *harness) {
		if err := workflow.New[string, string]("job").Start(h.t.Context(), h.n, "k", "text"); !errors.Is(err, rpc.InvalidArgument) {
			t.Errorf("got %v", err)
		}
		h.deploy(raceOf(stubborn, deadline), "k")
		h.wantResult("k", "charged")
	})
}

func TestRetryKnowsTheCauseWhateverItsText(t *testing.T) {
	runHarness(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			_, err := h.step(run, "ship", 0, errDeclined)
			_, _ = h.step(run, "refund", 0, nil)
			return "", fmt.Errorf("%w%.0w", rpc.Errorf(rpc.InvalidArgument, "sorry"), err)
		}, "k")
		h.awaitStatus("k", "failed", "sorry")
		if _, err := h.methods.Retry.Call(h.t.Context(), h.n, nil, rpc.Key("k")); err == nil || !strings.Contains(err.Error(), "after step:ship:1 failed") {
			t.Errorf("got %v", err)
		}
	})
}

func TestCompensationThatFailsAfterTheDeadlineFailsTheRace(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			winner, err := workflow.Race(run, workflow.Branches[string]{
				"deadline": func(r *workflow.Run) (string, error) { return "", r.Sleep("deadline", time.Second) },
				"work": func(r *workflow.Run) (string, error) {
					return h.step(r, "refund", 5*time.Second, rpc.Errorf(rpc.InvalidArgument, "no refund"), workflow.Shield())
				},
			})
			return winner.Name, err
		}, "k")
		h.awaitStatus("k", "failed", "")
	})
}
