package workflowcmd

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/rpc"
)

func succeed(*workflow.Attempt) (int, error) { return 1, nil }

func TestRetryFromPreviewsTheIdsThatStepsGet(t *testing.T) {
	var chargeID atomic.Value
	var inStock atomic.Bool
	o := operate(t, func(run *workflow.Run, _ int) (int, error) {
		_, _ = workflow.Step(run, "charge", func(a *workflow.Attempt) (int, error) {
			chargeID.Store(a.ID)
			return 1, nil
		})
		_, err := workflow.Step(run, "ship", func(*workflow.Attempt) (int, error) {
			if !inStock.Load() {
				return 0, rpc.Errorf(rpc.NotFound, "sold out")
			}
			return 1, nil
		})
		if err != nil {
			_, _ = workflow.Step(run, "refund", succeed, workflow.Shield())
		}
		return 0, err
	})
	o.expect("start job a --wait", 1, "sold out")
	inStock.Store(true)
	first := chargeID.Load()
	o.expect("retry job a", 1, "step:refund:1 has run after step:ship:1 failed.*--from STEP")
	o.expect("retry job a --from chrage", 1, "no step or call")
	o.expect("retry job a --from charge", 1, `(?s)step:ship:1 +failed +keeps the id.*a second time.*still failed.*add --force`)
	o.expect("retry job a --from charge --force --dry-run -o json", 0, `(?s)"status": "failed".*"repeated": 3`)

	preview := o.execute("retry job a --from charge --dry-run").Stdout
	o.expect("retry job a --from charge --force --watch-for 5m", 0, "job a: completed")
	want := "gets the new id " + chargeID.Load().(string) + " (was " + first.(string) + ")"
	if chargeID.Load() == first || !strings.Contains(preview, want) {
		t.Errorf("preview: %s; want two ids in %s", preview, want)
	}
	o.expect("show job a", 0, `refund:1 .*\[shield\] \[superseded by a retry\]\n.*\n.*retry +from step:charge:1\n.*charge:1 .* 1\n`)
}

func TestRetryFailsIfTheRunFailsAgain(t *testing.T) {
	o := operate(t, func(*workflow.Run, int) (int, error) { return 0, errors.New("a bug") })
	o.expect("start job a --wait", 1, "a bug")
	o.expect("retry job a --watch-for 0s", 1, `(?s)repeats no operation.*job a: failed.*has failed again`)
}

func TestRetryFailsIfTheRunPausesAgain(t *testing.T) {
	o := operate(t, func(run *workflow.Run, _ int) (int, error) { return workflow.Step(run, "", succeed) })
	o.expect("start job a", 0, "running")
	o.await("show job a", "paused")
	o.expect("retry job a", 1, `(?s)job a: paused.*has paused again`)
}
