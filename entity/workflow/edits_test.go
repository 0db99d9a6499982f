package workflow_test

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// statement is a line of a random program. A "race" or an "all" has a step and a sleep.
type statement struct {
	kind, name string
	duration   time.Duration // 0: a signal has no timeout
	shield     bool
	attempts   int
}

func (s statement) isValue() bool { return s.kind == "uuid" || s.kind == "now" }

// outcome performs the statement, and describes what the function sees.
func (s statement) outcome(h *harness, run *workflow.Run) string {
	opts := []workflow.OpOption{workflow.Retries(s.attempts, time.Second)}
	if s.shield {
		opts = append(opts, workflow.Shield())
	}
	step := func(*workflow.Run) (string, error) { return h.step(run, s.name, time.Second, nil, opts...) }
	sleep := func(*workflow.Run) (string, error) { return "", run.Sleep(s.name, s.duration+time.Minute, opts...) }
	var err error
	switch s.kind {
	case "uuid":
		return run.UUID()
	case "now":
		return run.Now().String()
	case "step":
		_, err = step(run)
	case "sleep":
		_, err = sleep(run)
	case "signal":
		if s.duration > 0 {
			opts = append(opts, workflow.Timeout(s.duration))
		}
		_, _, err = workflow.Signal[bool](run, s.name, opts...)
	case "race":
		_, err = workflow.Race(run, workflow.Branches[string]{"a": step, "b": sleep})
	case "all":
		_, err = workflow.All(run, []func(*workflow.Run) (string, error){step, sleep}, 0, func(run *workflow.Run, f func(*workflow.Run) (string, error)) (string, error) { return f(run) })
	}
	if err != nil {
		return "canceled"
	}
	return "ended"
}

func drawStatement(r *rand.Rand, name string) statement {
	kinds := []string{"step", "step", "sleep", "signal", "signal", "race", "all", "uuid", "uuid", "now"}
	durations := []time.Duration{0, time.Second, time.Second, time.Second, 24 * time.Hour}
	return statement{kind: kinds[r.IntN(len(kinds))], name: name, duration: durations[r.IntN(len(durations))], shield: r.IntN(4) == 0}
}

// drawEdit also returns the first position whose operations or values it changes.
func drawEdit(r *rand.Rand, old []statement) (p []statement, from int) {
	p = slices.Clone(old)
	i, j := r.IntN(len(p)), r.IntN(len(p))
	other := drawStatement(r, "added")
	switch r.IntN(9) {
	case 0, 1:
		return slices.Insert(slices.Delete(p, i, i+1), j, old[i]), min(i, j)
	case 2:
		p[i], p[j] = p[j], p[i]
		return p, min(i, j)
	case 3:
		p = slices.Insert(p, i, other)
	case 4:
		p = slices.Delete(p, i, i+1)
	case 5:
		p[i].duration = time.Duration(r.IntN(2)) * time.Hour
	case 6:
		p[i].shield = !p[i].shield
	case 7:
		p[i].kind = cmp.Or(map[string]string{"race": "all", "all": "race"}[p[i].kind], p[i].kind)
	case 8:
		p[i].attempts++
		return p, math.MaxInt
	}
	return p, i
}

// editedRun has a program, and what its latest execution has seen, by the name of the statement.
type editedRun struct {
	program  []statement
	seen     map[string]string
	canceled bool
}

func interpreterOf(h *harness, runs []editedRun) function {
	return func(run *workflow.Run, i int) (string, error) {
		for _, s := range runs[i].program {
			outcome := s.outcome(h, run)
			h.mu.Lock()
			runs[i].seen[s.name] = outcome
			h.mu.Unlock()
		}
		_, _, err := workflow.Signal[bool](run, "end", workflow.Shield())
		return "", err
	}
}

// valuesOf names the statements of a kind that a run has passed, in their order. Such values have no names in a journal,
// so no check can tell if they trade places.
func (r editedRun) valuesOf(kind string) (names []string) {
	for _, s := range r.program {
		if s.kind == kind && r.seen[s.name] != "" {
			names = append(names, s.name)
		}
	}
	return names
}

// violation returns how an edit that has passed the check changes its run.
func violation(old, edited editedRun, warned bool) string {
	for _, s := range edited.program {
		before, now := old.seen[s.name], edited.seen[s.name]
		was, wasThere := len(old.seen), len(old.seen) < len(old.program)
		isPending := wasThere && old.program[was].name == s.name
		a, b := old.valuesOf(s.kind), edited.valuesOf(s.kind)
		tradesPlaces := s.isValue() && len(a) == len(b) && !slices.Equal(a, b)
		switch {
		case before != "" && now != "" && before != now && !tradesPlaces:
			return s.name + " has another outcome"
		case now == "canceled" && (s.shield || !old.canceled):
			return s.name + " cannot be canceled"
		case s.kind == "signal" && s.duration == 0 && (now == "ended" || isPending && old.program[was].duration != 0):
			return s.name + " cannot time out"
		case isPending && s.duration != old.program[was].duration && !warned:
			return s.name + " keeps its duration without a warning"
		}
	}
	return ""
}

func TestCheckMissesNoRandomEdit(t *testing.T) {
	runHarness(t, func(h *harness) {
		r := rand.New(rand.NewPCG(1, 0))
		runs := make([]editedRun, 100)
		h.deploy(interpreterOf(h, runs))
		for i := range runs {
			runs[i] = editedRun{seen: map[string]string{}, canceled: i%3 == 0}
			for j := range 6 {
				runs[i].program = append(runs[i].program, drawStatement(r, fmt.Sprint("n", j)))
			}
			h.must(h.job.Start(h.t.Context(), h.n, strconv.Itoa(i), i))
			if runs[i].canceled {
				<-time.After(1500 * time.Millisecond)
				h.must(h.job.Cancel(h.t.Context(), h.n, strconv.Itoa(i)))
			}
		}
		<-time.After(10 * time.Minute)
		for range testkit.Size(30, 500) {
			checkEdits(h, r, runs)
		}
	})
}

func checkEdits(h *harness, r *rand.Rand, runs []editedRun) {
	edited, from := make([]editedRun, len(runs)), make([]int, len(runs))
	for i := range runs {
		edited[i].seen = map[string]string{}
		edited[i].program, from[i] = drawEdit(r, runs[i].program)
	}
	report, err := workflow.Check(h.t.Context(), workflow.Runs{Cluster: h.n}, h.job.Code(interpreterOf(h, edited)))
	if report.Checked != len(runs) {
		h.t.Fatalf("checked %d runs: %v", report.Checked, err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for i, old := range runs {
		isOwn := func(m workflow.Mismatch) bool { return m.ID == strconv.Itoa(i) }
		problem := ""
		if at := slices.IndexFunc(report.Mismatches, isOwn); at < 0 {
			problem = violation(old, edited[i], slices.ContainsFunc(report.Warnings, isOwn))
		} else if from[i] > len(old.seen) {
			problem = "a safe edit is reported: " + report.Mismatches[at].Reason
		}
		if problem != "" {
			h.t.Fatalf("%s\n%v\n%v", problem, old, edited[i])
		}
	}
}
