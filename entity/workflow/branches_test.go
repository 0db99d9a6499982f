package workflow_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/faultstore"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/rpc"
)

func sleeper(d time.Duration) func(*workflow.Run) (string, error) {
	return func(run *workflow.Run) (string, error) { return "", run.Sleep("idle", d) }
}

func receiver(run *workflow.Run) (string, error) {
	value, _, err := workflow.Signal[string](run, "m")
	return value, err
}

func (h *harness) count(key string) int {
	h.t.Helper()
	count, err := h.add.Call(h.t.Context(), h.n, key, new(0))
	h.must(err)
	return *count
}

func TestCancellationStopsWorkersThatIgnoreIt(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		const workers = 4
		h.store.Set(faultstore.Faults{Latency: time.Millisecond})
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			_, err := workflow.All(run, make([]int, 600), workers, func(run *workflow.Run, _ int) (int, error) {
				_, _ = workflow.Call(run, "pay", h.add, "paid", new(1), repeated)
				return 0, nil
			})
			return "done", err
		}, "x")
		for h.count("paid") < 30 {
			<-time.After(time.Millisecond)
		}
		h.must(h.job.Cancel(h.t.Context(), h.n, "x"))
		before := h.count("paid")
		h.wantResult("x", workflow.ErrCanceled.Error())
		if after := h.count("paid"); after > before+workers {
			h.t.Errorf("%d payments were made before the cancellation, and %d in the end", before, after)
		}
	})
}

func TestStepThatLosesARaceEndsBeforeItsCompensation(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			first, _ := workflow.Race(run, workflow.Branches[string]{
				"retrying": func(run *workflow.Run) (string, error) {
					return h.step(run, "charge", 0, errors.New("down"), workflow.Retries(9, 4*time.Second))
				},
				"stubborn": func(run *workflow.Run) (string, error) {
					return workflow.Step(run, "book", func(ctx *workflow.Attempt) (string, error) {
						<-ctx.Done()
						return context.Cause(ctx).Error(), nil
					})
				},
				"hanging": func(run *workflow.Run) (string, error) {
					return workflow.Step(run, "hang", func(*workflow.Attempt) (string, error) {
						return (<-time.After(20 * time.Second)).String(), nil
					}, workflow.Timeout(10*time.Second))
				},
				"timeout": sleeper(time.Second),
			})
			_, _ = h.step(run, "void", time.Minute, nil)
			retrying, _ := errors.AsType[*workflow.StepError](first.Losers["retrying"].Err)
			hanging, _ := errors.AsType[*workflow.StepError](first.Losers["hanging"].Err)
			return fmt.Sprintln(first.Name, first.Losers["stubborn"].Value, retrying.Unknown, hanging.Unknown, len(hanging.StepID)), nil
		}, "x")
		h.wantResult("x", "timeout workflow: canceled false true 32\n")
		h.wantSteps("charge void")
	})
}

func TestFailedChildEndsItsSiblingBeforeTheCompensation(t *testing.T) {
	withAndWithoutReplay(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, role int) (string, error) {
			switch role {
			case 1:
				return h.step(run, "flight", time.Second, rpc.Errorf(rpc.NotFound, "sold out"))
			case 2:
				_ = run.Sleep("search", 5*time.Second)
				_, _ = h.step(run, "hotel", 0, nil)
				return h.step(run, "release", 3*time.Second, nil, workflow.Shield())
			}
			_, err := workflow.All(run, []int{1, 2}, 0, func(run *workflow.Run, role int) (string, error) {
				return h.job.Call(run, "book", "", role, repeated)
			})
			_, _ = h.step(run, "refund", time.Minute, nil)
			return "", err
		}, "x")
		h.wantResult("x", "sold out")
		h.wantSteps("flight release refund")
	})
}

func TestChildrenAreUniqueUnlessTheyAreJoined(t *testing.T) {
	for _, c := range []struct {
		id, result, steps string
		opts              []workflow.OpOption
	}{
		{"", "OK", "bill bill bill", nil},
		{"invoice", "AlreadyExists", "bill", nil},
		{"invoice", "OK", "bill", []workflow.OpOption{workflow.Join()}},
	} {
		runHarness(t, func(h *harness) {
			h.deploy(func(run *workflow.Run, period int) (string, error) {
				if period < 0 {
					return h.step(run, "bill", 0, nil)
				}
				if _, err := h.job.Call(run, "invoice", c.id, -1, c.opts...); err != nil || period == 2 {
					return rpc.CodeOf(err).String(), nil
				}
				return "", run.ContinueAsNew(period + 1)
			}, "x")
			h.wantResult("x", c.result)
			h.wantSteps(c.steps)
		})
	}
}

func TestFailureOfAForgottenBranchFailsItsParent(t *testing.T) {
	runHarness(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			workflow.Branch(run, func(*workflow.Run) (int, error) { panic("lost") })
			return h.step(run, "a", 0, nil)
		}, "x")
		h.wantResult("x", "panic: lost")
		if journal := h.journal("x"); !strings.Contains(journal[len(journal)-1].Error.Stack, "branches_test.go") {
			h.t.Errorf("the end has no stack: %+v", journal[len(journal)-1].Error)
		}
	})
}

func TestLeaseIsRenewedWhileItsKeyMoves(t *testing.T) {
	runHarness(t, func(h *harness) {
		id := h.startOwner()
		h.must(h.Stop("b"))
		var renewed, longestGap atomic.Int64
		renewed.Store(time.Now().UnixNano())
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			lease := workflow.Branch(run, func(run *workflow.Run) (_ int, err error) {
				for ; err == nil; err = run.Sleep("interval", time.Second) {
					_, _ = workflow.Step(run, "renew", func(*workflow.Attempt) (int, error) {
						now := time.Now().UnixNano()
						longestGap.Store(max(longestGap.Load(), now-renewed.Swap(now)))
						return 0, nil
					}, repeated)
				}
				return 0, err
			})
			_, _ = h.step(run, "long", 50*time.Second, nil)
			_, _ = h.step(run, "short", 5*time.Second, nil)
			return "done", lease.Cancel()
		}, id)
		h.awaitSteps(1)
		h.startOwner()
		h.awaitSteps(2)
		if node := h.status(id).Node; node != "b" {
			h.t.Errorf("the run is on %q after its long step", node)
		}
		if h.wantResult(id, "done"); longestGap.Load() > int64(1500*time.Millisecond) {
			h.t.Errorf("the lease was not renewed for %v", time.Duration(longestGap.Load()))
		}
	})
}

func TestQueuedStepsStartInTheirOrder(t *testing.T) {
	runHarness(t, func(h *harness) {
		const names = "j i h g f e d c b a"
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			_, err := workflow.All(run, strings.Fields(names), 0, func(run *workflow.Run, name string) (string, error) {
				return h.step(run, name, time.Second, nil)
			})
			return "", err
		}, "x")
		h.wantResult("x", "")
		h.wantSteps(names)
	}, workflow.Concurrency(1))
}

func TestStepIsToldOfAShutdown(t *testing.T) {
	runHarness(t, func(h *harness) {
		id := h.startOwner()
		causes := make(chan error, 1)
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			return workflow.Step(run, "a", func(ctx *workflow.Attempt) (string, error) {
				if len(causes) > 0 {
					return fmt.Sprint(<-causes, ctx.Number), nil
				}
				<-ctx.Done()
				causes <- context.Cause(ctx)
				return "", ctx.Err()
			}, workflow.Retries(1, 0))
		}, id)
		<-time.After(time.Second)
		h.must(h.Stop("b"))
		h.wantResult(id, fmt.Sprint(workflow.ErrShutdown, 1))
	})
}

func TestProgressAndEventsEndWithTheRun(t *testing.T) {
	runHarness(t, func(h *harness) {
		h.deploy(func(run *workflow.Run, _ int) (string, error) {
			run.SetProgress(50)
			data, err := workflow.Step(run, "a", func(ctx *workflow.Attempt) ([]byte, error) {
				<-time.After(time.Second)
				return []byte{0, 255}, ctx.Emit(7)
			})
			run.SetProgress(100)
			return fmt.Sprint(data), err
		}, "x")
		for _, want := range []string{"50 [7]", "100 []"} {
			<-time.After(time.Millisecond)
			var progress int
			var events []int
			h.must(h.job.Progress(h.t.Context(), h.n, "x", &progress))
			for notice, err := range workflow.Subscribe[int](h.t.Context(), h.n, h.job, "x", "") {
				if h.must(err); notice.Event != nil {
					events = append(events, *notice.Event)
				}
			}
			if got := fmt.Sprint(progress, events); got != want {
				h.t.Errorf("got %s; want %s", got, want)
			}
		}
		h.wantResult("x", "[0 255]")
	})
}
