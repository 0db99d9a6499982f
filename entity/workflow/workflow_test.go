package workflow_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/rpc"
)

func TestOperationsRunOnce(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, input int) (string, error) {
			if input > 0 {
				return h.step(run, "inner", 0, nil)
			}
			began, id := run.Now(), run.UUID()
			count, _ := workflow.Call(run, "add", h.add, "k", new(2), repeated)
			_, refused := workflow.Call(run, "add", h.add, "k", new(-3), repeated)
			first, _ := workflow.Step(run, "id", func(*workflow.Attempt) (string, error) { return id, nil })
			_, failed := h.step(run, "flaky", 0, errors.New("down"), workflow.Retries(3, time.Second))
			child, _ := h.job.Call(run, "child", "child", 1)
			err := run.Sleep("nap", time.Minute)
			early, _, _ := workflow.Signal[string](run, "go")
			_, again, _ := workflow.Signal[string](run, "go", workflow.Timeout(time.Minute))
			return fmt.Sprintln(count, rpc.CodeOf(refused), first == id, rpc.AsError(failed).Message, child, early, again, run.Now().Sub(began).Truncate(time.Minute)), err
		}, "x", "x")
		h.must(h.job.Signal(h.t.Context(), h.n, "x", "go", "early"))
		h.wantResult("x", "2 InvalidArgument true down inner early false 2m0s\n")
		h.wantSteps("flaky flaky flaky inner")
	})
}

func TestRaceReplaysWithItsWinner(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			first, _ := workflow.Race(run, workflow.Branches[string]{
				"0": func(run *workflow.Run) (string, error) { return h.step(run, "s", 2*time.Second, nil, repeated) },
				"1": func(run *workflow.Run) (string, error) { return h.step(run, "s", time.Second, nil, repeated) },
			})
			return first.Name, run.Sleep("nap", time.Minute)
		}, "x")
		h.wantResult("x", "1")
		h.wantSteps("s s")
	})
}

func TestCanceledRunCompensates(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			_, err := h.step(run, "charge", 5*time.Second, nil, workflow.Shield())
			if err == nil {
				_, err = h.step(run, "ship", 0, nil)
				_, _ = h.step(run, "refund", 0, nil, workflow.Shield())
			}
			return "", err
		}, "x")
		h.must(h.job.Cancel(h.t.Context(), h.n, "x"))
		h.wantResult("x", workflow.ErrCanceled.Error())
		h.wantSteps("charge refund")
	})
}

func TestContinueAsNewKeepsSignals(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, sum int) (string, error) {
			if _, err := h.step(run, "s", time.Second, nil); err != nil {
				return "", err
			} else if n, _, _ := workflow.Signal[int](run, "n"); n > 0 {
				return "", run.ContinueAsNew(10*sum + n)
			}
			return fmt.Sprint(sum), nil
		}, "x")
		for _, n := range []int{1, 2, 3, 0} {
			h.must(h.job.Signal(h.t.Context(), h.n, "x", "n", n))
		}
		h.wantResult("x", "123")
		if s, err := h.methods.Status.Call(h.t.Context(), h.n, nil, rpc.Key("x")); err != nil || s.Entries != 6 {
			h.t.Errorf("the status is %+v, %v; want 6 entries", s, err)
		}
	})
}

func TestChangedCodePausesUntilItIsPatched(t *testing.T) {
	for _, changed := range []string{"a new b", "b", "a renamed", "a b new", "a"} {
		t.Run(changed, func(t *testing.T) {
			runHarness(t, func(h *harness) {
				version := func(steps string) function {
					return func(run *workflow.Run, _ int) (string, error) {
						for name := range strings.FieldsSeq(steps) {
							_, _ = h.step(run, name, 0, nil)
						}
						return steps, run.Sleep("nap", 10*time.Second)
					}
				}
				h.deploy(version("a b"), "old")
				h.awaitStatus("old", "waiting", "sleep:nap:1")
				h.deploy(version(changed))
				h.awaitStatus("old", "paused", "does not match")
				h.deploy(func(run *workflow.Run, _ int) (string, error) {
					return version(map[bool]string{false: "a b", true: changed}[run.Patched("v2")])(run, 0)
				}, "new")
				h.wantResult("old", "a b")
				h.wantResult("new", changed)
				h.wantSteps("a b " + changed)
			})
		})
	}
}

func TestRetryRepeatsOnlyTheFailedStep(t *testing.T) {
	runHarness(t, func(h *harness) {
		version := func(err error) function {
			return func(run *workflow.Run, _ int) (string, error) {
				_, _ = h.step(run, "a", 0, nil)
				return h.step(run, "b", 0, err)
			}
		}
		h.deploy(version(rpc.Errorf(rpc.NotFound, "no card")), "x")
		h.wantResult("x", "no card")
		h.deploy(version(nil))
		_, err := h.methods.Retry.Call(h.t.Context(), h.n, nil, rpc.Key("x"))
		h.must(err)
		h.wantResult("x", "b")
		h.wantSteps("a b b")
	})
}

func TestCronStartsRunsThatExpire(t *testing.T) {
	runHarness(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) { return h.step(run, run.ID()[11:16], 0, nil) })
		h.awaitStatus("2000-01-01T00:02:00Z", "completed", "")
		h.wantSteps("00:01 00:02")
		h.awaitStatus("2000-01-01T00:01:00Z", "", "")
	}, workflow.Cron("* * * * *", ""), workflow.Expire(30*time.Second))
}

func TestLeaveLetsAStepFinish(t *testing.T) {
	runHarness(t, func(h *harness) {
		began := make(chan struct{}, 2)
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			_, _ = workflow.Step(run, "long", func(*workflow.Attempt) (time.Time, error) {
				began <- struct{}{}
				return <-time.After(8 * time.Second), nil
			})
			return h.step(run, "next", 0, nil)
		}, "x")
		<-began
		h.n = h.Start("b")
		h.must(h.Stop("a"))
		if h.wantResult("x", "next"); len(began) > 0 {
			h.t.Error("the step ran again")
		}
	})
}

func TestCanceledRunCannotContinueAsNew(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			_, _ = h.step(run, "charge", time.Second, nil, workflow.Shield())
			return "", run.ContinueAsNew(0)
		}, "x")
		h.awaitSteps(1)
		h.must(h.job.Cancel(h.t.Context(), h.n, "x"))
		h.wantResult("x", workflow.ErrCanceled.Error())
		h.wantSteps("charge")
	})
}

func TestCancelReachesDescendants(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, depth int) (string, error) {
			if depth < 2 {
				return h.job.Call(run, "child", run.ID()+"x", depth+1)
			}
			return h.step(run, "long", time.Minute, nil)
		}, "x")
		h.awaitSteps(1)
		h.must(h.job.Cancel(h.t.Context(), h.n, "x"))
		for _, id := range []string{"x", "xx", "xxx"} {
			h.wantResult(id, workflow.ErrCanceled.Error())
		}
	})
}

func TestCallToATransactionThatStartsARun(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, input int) (string, error) {
			if input > 0 {
				return h.step(run, run.ID(), 0, nil)
			}
			_, refused := workflow.Call(run, "move", h.move, "from", &transfer{"never"}, repeated)
			_, _ = workflow.Call(run, "add", h.add, "from", new(5), repeated)
			moved, _ := workflow.Call(run, "move", h.move, "from", &transfer{"to"}, repeated)
			left, err := workflow.Call(run, "add", h.add, "from", nil, repeated)
			return fmt.Sprint(rpc.CodeOf(refused), moved, left), err
		}, "x")
		h.wantResult("x", "InvalidArgument 1 4")
		h.awaitStatus("to", "completed", "")
		h.wantSteps("to")
	})
}
