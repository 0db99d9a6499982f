package sim_test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

// childEnv tells TestChild what to do. If it is not set, TestChild does nothing.
const childEnv = "MESHNODE_SIM_CHILD"

// TestChild runs in a separate process, because it fails.
func TestChild(t *testing.T) {
	switch os.Getenv(childEnv) {
	case "fail":
		sim.Test(t, sim.Config{Nodes: 1, Seed: 42, Profile: membership.Local}, func(t *testing.T, _ *sim.Cluster) {
			t.Error("on purpose")
		})
	case "leak":
		var held *node.Node
		cfg := sim.Config{Nodes: 1, Seed: 42, Profile: membership.Local, CheckMemory: true, Setup: func(_ int, n *node.Node) { held = n }}
		sim.Test(t, cfg, func(*testing.T, *sim.Cluster) {})
		_ = held.Name()
	case "crash":
		crashAndFail(t)
	case "chaos":
		failIfANodeJoins(t)
	case "stall":
		outside := make(chan struct{}) // made outside of the bubble, so waiting for it blocks virtual time
		sim.Test(t, sim.Config{Nodes: 1, Stall: 300 * time.Millisecond}, func(*testing.T, *sim.Cluster) { <-outside })
	}
}

// child runs TestChild, which must fail, and returns its output.
func child(t *testing.T, env ...string) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	coverDir := flag.Lookup("test.gocoverdir").Value.String() // What the child runs counts as covered.
	cmd := exec.CommandContext(t.Context(), self, "-test.run=^TestChild$", "-test.timeout=1m", "-test.gocoverdir="+coverDir)
	cmd.Env = append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Errorf("it did not fail:\n%s", out)
	}
	return string(out)
}

// A failing test prints its seed and the command that repeats it. The seed from the environment
// overrides the test's own.
func TestFailurePrintsSeed(t *testing.T) {
	for _, c := range []struct{ env, want string }{
		{"", "simulation with seed 42; again: " + sim.SeedEnv + "=42 go test -count=1 -run '^TestChild$'"},
		{"7", "simulation with seed 7; again: " + sim.SeedEnv + "=7 "},
		{"x", sim.SeedEnv + `="x": want a number`},
	} {
		out := child(t, childEnv+"=fail", sim.SeedEnv+"="+c.env)
		if !strings.Contains(out, c.want) {
			t.Errorf("%q is not in:\n%s", c.want, out)
		}
	}
}

// Leaks of a process are reported at the line that called Test.
func TestLeakReportedAtCaller(t *testing.T) {
	text, err := os.ReadFile("child_test.go")
	if err != nil {
		t.Fatal(err)
	}
	before, _, _ := strings.Cut(string(text), "sim.Test(t, cfg, func(*testing.T, *sim.Cluster) {})\n")
	want := fmt.Sprintf("child_test.go:%d: left behind: n000#1 is still in memory: it has no goroutine left, so a variable, a field or a closure holds its node", strings.Count(before, "\n")+1)
	out := child(t, childEnv+"=leak")
	for _, want := range []string{want, "Release it when the process exits"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in:\n%s", want, out)
		}
	}
}

// A simulation that blocks on real I/O is aborted and prints the stacks.
func TestStalledTestAborts(t *testing.T) {
	out := child(t, childEnv+"=stall")
	for _, want := range []string{"virtual time has stood still", "TestChild", "from outside the simulation"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in:\n%s", want, out)
		}
	}
}
