package workflowcmd

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/workflow"
)

func block(a *workflow.Attempt) (int, error) {
	<-a.Done()
	return 0, a.Err()
}

func TestShowExplainsACanceledRun(t *testing.T) {
	o := operate(t, func(run *workflow.Run, _ int) (int, error) {
		run.SetProgress(map[string]int{"done": 3})
		_, _ = workflow.Race(run, workflow.Branches[int]{
			"work": func(r *workflow.Run) (int, error) { return workflow.Step(r, "book", block) },
			"idle": func(r *workflow.Run) (int, error) { return 0, r.Sleep("idle", time.Hour) },
		})
		return workflow.Step(run, "refund", succeed)
	})
	for i := range 70 { // more than a page of the inbox
		o.expect(fmt.Sprint("signal job a --start 0 note ", i), 0, "kept signal")
	}
	o.await("show job a", "is running")
	o.expect("show job a", 0, `(?s)progress: {"done":3}.*race 1/work +step:book:1 +attempt 1 is running.*KEPT SIGNAL +VALUE\nnote +0\n.*are more`)
	o.expect("show job a -o json", 0, `(?s)^{\s+"status".*"progress": {\s+"done": 3.*"inbox".*"value": 69`)
	o.expect("cancel job a", 0, "asked to cancel")
	o.expect("start job a --wait", 1, "canceled")
	o.expect("show job a", 0, `(?s)70 unread signals.*cancel +from here on.*step:refund:1 +refused: .*no shield.*UNREAD SIGNAL`)
}

func TestShowHasUnknownOutcomesAndStackTraces(t *testing.T) {
	o := operate(t, func(run *workflow.Run, _ int) (int, error) {
		once := workflow.Retries(1, 0)
		_, _ = workflow.Step(run, "charge", block, once, workflow.Timeout(100*time.Millisecond))
		return workflow.Step(run, "ship", func(*workflow.Attempt) (int, error) { panic("broken\x1b") }, once)
	})
	o.expect("start job a --wait", 1, "workflow show")
	o.expect("show job a", 0, `(?s)outcome unknown, step id \w{32}\n.*Stack trace of step:ship:1.*show_test.go`)
}
