package simcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/meshnode/meshnode/internal/cmd/render"
	"github.com/meshnode/meshnode/sim/gotest"
	"github.com/meshnode/meshnode/sim/scenario"
)

// The search for a scheduler seed ends after maxSchedulers, or at the first run that ends after schedulerTimeout.
const (
	maxSchedulers    = 20
	schedulerTimeout = 2 * time.Minute
)

// replayFile runs a saved schedule. Any edit of the sources changes the order of goroutines, so one exact run that passes
// proves no fix. The schedule must then pass natively too.
func (t *tester) replayFile(ctx context.Context) error {
	schedule, err := parseFile(t.replay, scenario.ParseSchedule)
	if err != nil {
		return err
	}
	native, err := t.pkg.Run(ctx, schedule, nil) // It tells quickly whether the file fits.
	if err != nil {
		return fmt.Errorf("%s: %w", t.replay, err)
	}
	var exactResult *scenario.Result
	if schedule.Scheduler == 0 {
		t.out.NotExact = "the file has no scheduler seed"
	} else if exactResult, err = t.runExact(ctx, schedule); err != nil {
		t.out.NotExact = err.Error()
	} else if !exactResult.Held() {
		t.setResult(exactResult, schedule, t.replay)
		return nil
	}
	for runs := 1; runs < reruns && native.Held(); runs++ {
		if native, err = t.pkg.Run(ctx, schedule, nil); err != nil {
			return err
		}
	}
	if !native.Held() {
		f := &finding{scenario: schedule.Scenario(), result: native}
		t.newSearch(schedule.Test).countReproductions(ctx, f)
		err = t.reproduce(ctx, schedule, f, t.replay)
		t.out.NewScheduler = schedule.Scheduler
		return err
	}
	if exactResult == nil {
		return t.setNativeResult(ctx, native, schedule, t.replay)
	}
	t.setResult(exactResult, schedule, t.replay)
	return nil
}

// reproduce reports a finding by an exact run, whose seed it sets in schedule, or else by a native one.
func (t *tester) reproduce(ctx context.Context, schedule *scenario.Schedule, f *finding, file string) error {
	if r, err := t.findScheduler(ctx, schedule, f.failure()); err == nil {
		t.out.NotExact = ""
		t.setResult(r, schedule, file)
	} else {
		schedule.Scheduler = 0
		t.out.NotExact = err.Error()
		if err := t.setNativeResult(ctx, f.result, schedule, file); err != nil {
			return err
		}
	}
	if f.failure() != gotest.Hang {
		t.out.Failure.Again = f.again
		t.out.Failure.Reruns = reruns
	}
	return nil
}

// findScheduler tries seeds in schedule.Scheduler until an exact run has the failure.
func (t *tester) findScheduler(ctx context.Context, schedule *scenario.Schedule, failure string) (*scenario.Result, error) {
	if failure == gotest.Hang {
		return nil, errors.New("a hang is detected by a timeout in real time, which cannot be replayed")
	}
	var deadline time.Time
	for schedule.Scheduler = 1; ; schedule.Scheduler++ {
		r, err := t.runExact(ctx, schedule)
		if err != nil || r.Violated(failure) {
			return r, err
		}
		deadline = cmp.Or(deadline, time.Now().Add(schedulerTimeout)) // The first run includes the build.
		if schedule.Scheduler < maxSchedulers && time.Now().Before(deadline) {
			continue
		}
		err = fmt.Errorf("the failure did not recur in WebAssembly, with %d scheduler seeds", schedule.Scheduler)
		if !r.Held() {
			err = fmt.Errorf("%w; there the test fails with: %.200s", err, render.OneLine(r.Broken[0].Detail))
		}
		return nil, err
	}
}

func (t *tester) runExact(ctx context.Context, schedule *scenario.Schedule) (*scenario.Result, error) {
	t.progress.show("building the tests for an exact replay; the first build takes a few minutes")
	program, err := t.program()
	if err != nil {
		return nil, err
	}
	t.progress.show("running seed %d exactly, with scheduler seed %d", schedule.Seed, schedule.Scheduler)
	return t.withLogs(func(logs io.Writer) (*scenario.Result, error) { return t.pkg.RunExact(ctx, program, schedule, logs) })
}

// withLogs replaces the file of --logs by the logs of a run. Without that flag, run gets nil.
func (t *tester) withLogs(run func(logs io.Writer) (*scenario.Result, error)) (*scenario.Result, error) {
	if t.logs == "" {
		return run(nil)
	}
	file, err := os.Create(t.logs)
	if err != nil {
		return nil, err
	}
	logs := bufio.NewWriter(file)
	r, err := run(logs)
	return r, cmp.Or(err, logs.Flush(), file.Close())
}

// setNativeResult is setResult for a native run, which has no logs. If those are wanted, it looks for a similar run.
func (t *tester) setNativeResult(ctx context.Context, r *scenario.Result, schedule *scenario.Schedule, file string) error {
	t.setResult(r, schedule, file)
	if t.logs == "" {
		return nil
	}
	for range reruns {
		logged, err := t.withLogs(func(logs io.Writer) (*scenario.Result, error) { return t.pkg.Run(ctx, schedule, logs) })
		if err != nil {
			return err
		}
		if r.Held() || logged.Violated(r.Broken[0].Invariant) {
			t.setResult(logged, schedule, file)
			return nil
		}
	}
	t.out.NotExact += "; the logs are from a run without this failure"
	return nil
}

func (t *tester) setResult(r *scenario.Result, schedule *scenario.Schedule, file string) {
	r.Replay = fmt.Sprintf("meshnode sim test %s --replay %s", render.ShellQuote(t.pattern), render.ShellQuote(file))
	t.out.Result = r
	if !r.Held() {
		t.out.Failure = &failureJSON{Test: schedule.Test, Seed: schedule.Seed, Message: r.Broken[0].Detail, File: file, Faults: len(schedule.Timeline)}
	}
}
