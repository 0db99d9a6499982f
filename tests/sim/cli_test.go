//go:build process && linux

package sim

import (
	"cmp"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// runScenario runs meshnode sim, logs the result and returns the trace hash. The test fails if an
// invariant is violated.
func runScenario(t *testing.T, name string, flags ...string) (traceHash string) {
	t.Helper()
	return runScenarioIn(t, fixture.Full, name, flags...)
}

func runScenarioIn(t *testing.T, build fixture.Build, name string, flags ...string) (traceHash string) {
	t.Helper()
	r := fixture.Execute(t, build.Binary(t), append([]string{"sim", name, "-o", "json"}, flags...)...)
	if r.Status != 0 && r.Stdout == "" {
		t.Fatalf("exit status %d: %s", r.Status, r.Stderr)
	}
	result := fixture.DecodeJSON[struct {
		Nodes     int
		VirtualS  float64 `json:"virtual_s"`
		WallS     float64 `json:"wall_s"`
		TraceHash string  `json:"trace_hash"`
		Broken    []any
		Summary   struct {
			Availability float64
			P99          float64 `json:"p99_ms"`
			Moved        int     `json:"moved_net"`
			Required     int     `json:"moved_required"`
		}
	}](t, r.Stdout)
	s := result.Summary
	t.Logf("%-16s %4d nodes %7.1f s virtual %6.2f s wall  availability %.5f  p99 %8.2f ms  moved %d/%d",
		name, result.Nodes, result.VirtualS, result.WallS, s.Availability, s.P99, s.Moved, s.Required)
	if r.Status != 0 {
		t.Fatalf("exit status %d: %v\n%s", r.Status, result.Broken, r.Stderr)
	}
	return result.TraceHash
}

func TestSimShippedScenarios(t *testing.T) {
	scenarios := fixture.DecodeJSON[[]struct{ Name string }](t, fixture.MustExecute(t, fixture.Meshnode(t), "sim", "list", "-o", "json"))
	if len(scenarios) == 0 {
		t.Fatal("sim list is empty")
	}
	for _, s := range scenarios {
		t.Run(s.Name, func(t *testing.T) { runScenario(t, s.Name) })
	}
}

// No crash is detected within a millisecond. The fuzzer must find a scenario that shows it, and shrink
// it to at most five faults.
func TestSimFuzzShrinksAFailure(t *testing.T) {
	file := filepath.Join(t.TempDir(), "found.yaml")
	r := fixture.Execute(t, fixture.Meshnode(t), "sim", "fuzz", "--set", "expect.detect=1ms", "--out", file, "-o", "json")
	found := fixture.DecodeJSON[struct{ Runs, Faults, Again int }](t, r.Stdout)
	t.Logf("found after %d scenarios, shrunk to %d faults, reproduced in %d of 5 runs", found.Runs, found.Faults, found.Again)
	scenario, err := os.ReadFile(file)
	if r.Status != 1 || found.Faults > 5 || len(scenario) == 0 {
		t.Fatalf("want exit status 1 and a scenario with at most 5 faults, got status %d, %v\n%s%s", r.Status, err, r.Stderr, scenario)
	}
	// Simultaneous events can be reordered between runs, so one run may pass.
	for range 5 {
		if fixture.Execute(t, fixture.Meshnode(t), "sim", file).Status != 0 {
			return
		}
	}
	t.Errorf("the saved scenario passed five times:\n%s", scenario)
}

// SIM_FUZZ overrides the number of scenarios.
func TestSimFuzzFindsNoBugs(t *testing.T) {
	file := filepath.Join(t.TempDir(), "found.yaml")
	runs := cmp.Or(os.Getenv("SIM_FUZZ"), strconv.Itoa(testkit.Size(10, 60)))
	r := fixture.Execute(t, fixture.Meshnode(t), "sim", "fuzz", "--runs", runs, "--minutes", "5", "--out", file)
	t.Log(r.Stdout)
	if r.Status != 0 {
		scenario, _ := os.ReadFile(file)
		t.Errorf("exit status %d: %s\n%s", r.Status, r.Stderr, scenario)
	}
}
