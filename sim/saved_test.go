package sim_test

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/sim"
)

// failIfANodeJoins fails under every random schedule, and under a saved one if that adds a node.
func failIfANodeJoins(t *testing.T) {
	testsim.Test(t, sim.Config{Nodes: 1, Seed: 1, Profile: membership.Local}, func(t *testing.T, c *sim.Cluster) {
		c.Chaos(t, sim.ChaosConfig{Duration: 5 * time.Second, Faults: []sim.Fault{sim.FaultJoin}}, nil)
		if c.Len() > 1 {
			t.Error("a node has joined")
		}
	})
}

func TestEachSavedScheduleRunsAsASubtest(t *testing.T) {
	const common = "seed: 1\nduration: 5s\n"
	cases := map[string]struct{ schedule, wantError string }{
		"passing.yaml": {"test: TestChild\nnodes: 1", ""},
		"failing.yaml": {"test: TestChild\nnodes: 1\ntimeline: [{at: 1s, do: add, count: 1}]", "a node has joined"},
		"renamed.yaml": {"test: TestOther\nnodes: 1", "no longer fits the test: it is for TestOther"},
		"resized.yaml": {"test: TestChild\nnodes: 2", "no longer fits the test: it is for 2 nodes"},
	}
	files := fstest.MapFS{}
	for name, c := range cases {
		files[name] = &fstest.MapFile{Data: []byte(common + c.schedule)}
	}
	t.Chdir(t.TempDir())
	if err := os.CopyFS("testdata/sim/TestChild", files); err != nil {
		t.Fatal(err)
	}
	out := child(t, childEnv+"=chaos")
	for name, c := range cases {
		_, report, failed := strings.Cut(out, "--- FAIL: TestChild/"+name)
		report, _, _ = strings.Cut(report, "replay: ")
		if failed != (c.wantError != "") || !strings.Contains(report, c.wantError) {
			t.Errorf("%s: want the error %q in:\n%s", name, c.wantError, out)
		}
	}
}
