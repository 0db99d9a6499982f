package flowgen

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/internal/base/pause"
)

const backoff = 50 * time.Millisecond

func millis(n int) time.Duration { return time.Duration(n) * time.Millisecond }

// execution interprets one generation of a program.
type execution struct {
	world   *World
	version int
	run     *workflow.Run
	prefix  string
	report  Report
}

func interpret(world *World, version int, run *workflow.Run, in Input) error {
	var program Node
	if err := json.Unmarshal([]byte(in.Program), &program); err != nil {
		return err
	}
	x := &execution{world: world, version: version, run: run, prefix: in.Prefix(), report: Report{Run: run.ID()}}
	err := x.exec(program.Body[0], "")
	if err = cmp.Or(x.sendReport(x.report), err); err != nil {
		return err
	}
	if in.Generation++; in.Generation < program.Count {
		return run.ContinueAsNew(in)
	}
	return nil
}

func (x *execution) sendReport(report Report) error {
	_, err := workflow.Step(x.run, ReportStep, func(a *workflow.Attempt) (bool, error) {
		own := report
		own.Attempt = Attempt{Node: x.prefix + ReportStep, StepID: a.ID, Number: a.Number}
		return true, x.world.Report(a, own)
	}, workflow.Shield())
	return err
}

func (x *execution) id(n Node, key string) string { return x.prefix + n.Name + key }

func (x *execution) trace(what string, n Node, key string) {
	x.report.Trace = append(x.report.Trace, what+" "+x.id(n, key))
}

func options(n Node, key string, more ...workflow.OpOption) []workflow.OpOption {
	if n.Shield {
		more = append(more, workflow.Shield())
	}
	if key != "" {
		more = append(more, workflow.Key(key))
	}
	return more
}

func (x *execution) exec(n Node, key string) (err error) {
	x.trace("enter", n, key)
	switch n.Type {
	case Step:
		return x.step(n, key)
	case Call:
		_, err = workflow.Call(x.run, n.Name, Record, x.run.ID(), new(x.id(n, key)), options(n, key)...)
	case Sleep:
		return x.run.Sleep(n.Name, millis(n.Millis), options(n, key)...)
	case Signal:
		_, err = x.take(x.signal(n, key, workflow.Timeout(millis(n.Millis))))
	case Child:
		program, _ := json.Marshal(n) // It was decoded from JSON.
		_, err = Interpreter.Call(x.run, n.Name, "", Input{Path: x.id(n, key), Program: string(program)}, options(n, key)...)
	case Kept:
		return x.kept(n, key)
	case Drain:
		return x.drain(n, key)
	case Sequence:
		for i := 0; i < len(n.Body) && err == nil; i++ {
			err = x.exec(n.Body[i], key)
		}
	case Catch:
		_ = x.exec(n.Body[0], key)
	case Loop:
		for i := 0; i < n.Count && err == nil; i++ {
			err = x.exec(n.Body[0], fmt.Sprint(key, ".", i))
		}
	case All:
		return x.all(n, key)
	case Race:
		return x.race(n, key)
	case Branch:
		return x.branch(n, key)
	case Patch:
		if x.version >= n.Version && x.run.Patched(n.Name) {
			return x.exec(n.Body[1], key)
		}
		return x.exec(n.Body[0], key)
	}
	return err
}

func (x *execution) step(n Node, key string) error {
	_, err := workflow.Step(x.run, n.Name, func(a *workflow.Attempt) (bool, error) {
		attempt := Attempt{Node: x.id(n, key), StepID: a.ID, Number: a.Number}
		x.world.Start(attempt)
		defer x.world.End(attempt)
		ctx := a.Context
		if n.Stubborn {
			ctx = context.WithoutCancel(ctx)
		}
		if !pause.Sleep(ctx, millis(n.Millis)) || a.Number <= n.Failures {
			return false, errors.New(StepFailure)
		}
		return true, nil
	}, options(n, key, workflow.Retries(n.Attempts, backoff), workflow.Timeout(millis(n.Timeout)))...)
	return err
}

// signal returns "" if there is none.
func (x *execution) signal(n Node, key string, more ...workflow.OpOption) (string, error) {
	value, _, err := workflow.Signal[string](x.run, n.Signal, options(n, n.Name+key, more...)...)
	return value, err
}

func (x *execution) take(value string, err error) (taken bool, _ error) {
	if value != "" {
		x.report.Signals = append(x.report.Signals, value)
	}
	return value != "", err
}

func (x *execution) kept(n Node, key string) error {
	kept := workflow.Branch(x.run, func(*workflow.Run) (string, error) { return x.signal(n, key) })
	_, err := workflow.Race(x.run, workflow.Branches[bool]{
		"message": func(*workflow.Run) (bool, error) { return x.take(kept.Result()) },
		"idle": func(run *workflow.Run) (bool, error) {
			return false, run.Sleep(n.Name, millis(n.Millis), options(n, key)...)
		},
	})
	return err
}

func (x *execution) drain(n Node, key string) (err error) {
	x.run.CloseInbox()
	for more := true; more; {
		if more, err = x.take(x.signal(n, key)); err != nil {
			return err
		}
	}
	x.trace("drained", n, key)
	return nil
}

// execBranch runs the whole function of a branch.
func (x *execution) execBranch(n Node, key string) error {
	defer x.trace("cancel", n, key)
	return x.exec(n, key)
}

func (x *execution) all(n Node, key string) error {
	var keys []string
	for i := range n.Count {
		keys = append(keys, fmt.Sprint(key, ".", i))
	}
	_, err := workflow.All(x.run, keys, n.Concurrency, func(_ *workflow.Run, itemKey string) (bool, error) {
		err := x.execBranch(n.Body[0], itemKey)
		if err != nil {
			x.trace("cancel", n, key)
		}
		return true, err
	})
	return err
}

func (x *execution) race(n Node, key string) error {
	branches := workflow.Branches[bool]{}
	for _, body := range n.Body {
		branches[body.Name] = func(*workflow.Run) (bool, error) {
			defer x.trace("cancel", n, key)
			return true, x.exec(body, key)
		}
	}
	winner, err := workflow.Race(x.run, branches)
	if err != nil {
		return err
	}
	for _, body := range n.Body {
		for _, signal := range winner.Losers[body.Name].Signals {
			var value string
			if signal.Decode(&value) == nil && !slices.Contains(x.report.Signals, value) {
				x.report.Signals = append(x.report.Signals, value)
			}
		}
	}
	return nil
}

func (x *execution) branch(n Node, key string) error {
	future := workflow.Branch(x.run, func(*workflow.Run) (bool, error) { return true, x.execBranch(n.Body[0], key) }, options(n, "")...)
	err := x.exec(n.Body[1], key)
	switch n.Then {
	case ThenResult:
		_, err = future.Result()
	case ThenCancel:
		x.trace("cancel", n.Body[0], key)
		err = future.Cancel()
	}
	return err
}
