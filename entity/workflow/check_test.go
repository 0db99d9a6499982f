package workflow_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
)

// stepsThenSignal returns a function that runs the steps in names, and then waits. "+name" is a step that a patch adds,
// and "-name" one that it removes. It first continues as new, so that its journal has replaced another.
func (h *harness) stepsThenSignal(names string) function {
	return func(run *workflow.Run, input int) (string, error) {
		if input == 0 {
			_, _ = h.step(run, "first", 0, nil)
			return "", run.ContinueAsNew(1)
		}
		for name := range strings.FieldsSeq(names) {
			if plain := strings.TrimLeft(name, "+-"); plain == name || run.Patched("change") == (name[0] == '+') {
				_, _ = h.step(run, plain, 0, nil)
			}
		}
		value, _, err := workflow.Signal[string](run, "go")
		return value, err
	}
}

// openRuns leaves the open runs x and y and a completed one, and returns a backup.
func (h *harness) openRuns() []byte {
	h.deploy(h.stepsThenSignal("a b"), "x", "y", "done")
	for _, id := range []string{"x", "y", "done"} {
		h.awaitStatus(id, "waiting", "signal:go")
	}
	h.must(h.job.Signal(h.t.Context(), h.n, "done", "go", "ok"))
	h.wantResult("done", "ok")
	var file bytes.Buffer
	h.must(backup.Write(h.t.Context(), h.store, &file))
	return file.Bytes()
}

// effects describes the steps so far, and the versions of the runs.
func (h *harness) effects() string {
	records, err := h.store.Scan(h.t.Context(), store.ScanQuery{Kind: "job", Limit: 10})
	h.must(err)
	h.mu.Lock()
	defer h.mu.Unlock()
	return fmt.Sprint(h.steps, records)
}

func TestCheckFindsChangedStepsAndAcceptsPatches(t *testing.T) {
	runHarness(t, func(h *harness) {
		file := h.openRuns()
		before := h.effects()
		for steps, want := range map[string]string{
			"a b":       "",
			"a new b":   "it has step:b:1, but the function waits for step:new:1",
			"a b new":   "it has signal:go:1, but the function waits for step:new:1",
			"a":         "it has step:b:1, but the function waits for signal:go:1",
			"new b":     "it has step:a:1, but the function waits for step:new:1",
			"a +new b":  "",
			"a -b":      "",
			"-a +new b": "",
		} {
			for _, runs := range []workflow.Runs{{Cluster: h.n}, {Backup: bytes.NewReader(file)}} {
				report, err := workflow.Check(h.t.Context(), runs, h.job.Code(h.stepsThenSignal(steps)))
				found := len(report.Mismatches) == 2 && report.Mismatches[1].ID == "y" && strings.Contains(fmt.Sprint(err), want)
				if report.Checked != 2 || want == "" && err != nil || want != "" && !found {
					h.t.Errorf("%s: %+v, %v; want two runs and %q", steps, report, err, want)
				}
			}
		}
		if after := h.effects(); after != before {
			h.t.Errorf("the checks have changed\n%s to\n%s", before, after)
		}
	})
}

func TestCheckDoesNotPassWhatItCannotReplay(t *testing.T) {
	runHarness(t, func(h *harness) {
		file := h.openRuns()
		same := h.job.Code(h.stepsThenSignal("a b"))
		other := workflow.New[int, string]("other").Code(h.stepsThenSignal(""))
		unblock := make(chan struct{})
		defer close(unblock)
		blocking := h.job.Code(func(*workflow.Run, int) (string, error) { <-unblock; return "", nil })
		expect := func(runs workflow.Runs, code workflow.Code, want string) {
			if _, err := workflow.Check(h.t.Context(), runs, code); !strings.Contains(fmt.Sprint(err), want) {
				h.t.Errorf("got %v; want %s", err, want)
			}
		}
		expect(workflow.Runs{Cluster: h.n}, other, "lacks this workflow")
		expect(workflow.Runs{Cluster: h.n, Only: []string{"other"}}, other, "<nil>")
		expect(workflow.Runs{Cluster: h.n, Only: []string{"jbo"}}, same, "has no workflow")
		expect(workflow.Runs{Cluster: h.n}, blocking, "blocks or crashes")
		expect(workflow.Runs{Backup: bytes.NewReader(file[:len(file)-10])}, same, "damaged")
		expect(workflow.Runs{}, same, "exactly one")
	})
}

func TestCheckTellsARaceFromAnAllWhateverItsBranchesAreNamed(t *testing.T) {
	wait := func(run *workflow.Run, _ int) (string, error) { return "", run.Sleep("wait", time.Hour) }
	all := func(run *workflow.Run, _ int) (string, error) {
		_, err := workflow.All(run, []int{0}, 0, wait)
		return "", err
	}
	race := func(name string) function {
		return func(run *workflow.Run, _ int) (string, error) {
			_, err := workflow.Race(run, workflow.Branches[string]{name: func(run *workflow.Run) (string, error) { return wait(run, 0) }})
			return "", err
		}
	}
	for _, name := range []string{"approved", "all approved", "all 3", "race over"} {
		runHarness(t, func(h *harness) {
			h.deploy(race(name))
			h.must(h.job.Start(h.t.Context(), h.n, "x", 0))
			<-time.After(time.Minute)
			runs := workflow.Runs{Cluster: h.n}
			if _, err := workflow.Check(h.t.Context(), runs, h.job.Code(all)); !strings.Contains(fmt.Sprint(err), `is now in "all 1/0"`) {
				h.t.Errorf("an all replaces the race with the branch %q: %v; want a mismatch", name, err)
			}
			if _, err := workflow.Check(h.t.Context(), runs, h.job.Code(race("all renamed"))); err != nil {
				h.t.Errorf("the branch %q is renamed: %v", name, err)
			}
		})
	}
}
