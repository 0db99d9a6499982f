//go:build process && linux && long

package sim

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// SIM_NODES overrides the size of the cluster.
func TestSimLargeCluster(t *testing.T) {
	runScenario(t, "crash-one", "--nodes", cmp.Or(os.Getenv("SIM_NODES"), "100"))
}

func TestSimExactTraceDependsOnlyOnSeed(t *testing.T) {
	trace := func(flags ...string) string {
		return runScenario(t, "crash-one", append([]string{"--exact", "--nodes", "5", "--duration", "20s"}, flags...)...)
	}
	first := trace()
	for range 2 {
		if again := trace(); again != first {
			t.Errorf("the same seed gave the traces %s and %s", first, again)
		}
	}
	if trace("--seed", "2") == first {
		t.Errorf("another seed gave the same trace %q", first)
	}
}

// A scenario without entities needs only the mesh's sources, also in the full build.
func TestSimExactIsTheSameInBothBuilds(t *testing.T) {
	flags := []string{"--exact", "--nodes", "3", "--duration", "5s"}
	inCheckout := runScenarioIn(t, fixture.Standard, "steady", flags...)
	t.Chdir(bugsModule(t))
	for _, build := range []fixture.Build{fixture.Standard, fixture.Full} {
		if trace := runScenarioIn(t, build, "steady", flags...); trace != inCheckout {
			t.Errorf("%s gave the trace %s in a user's module, want %s", build, trace, inCheckout)
		}
	}
}

func TestSimExactRunsEntitiesAndTheShop(t *testing.T) {
	for name, workload := range map[string]string{
		"entities": "{rate: 20, writes: 0.5, entities: true, durable: true}",
		"shop":     "{shop: 5, clients: 1}",
	} {
		t.Run(name, func(t *testing.T) {
			user := entitiesModule(t)
			file := addFile(t, user, "scenario.yaml", "{name: exact, nodes: 3, partitions: 1024, duration: 5s, workload: "+workload+"}")
			t.Chdir(fixture.Path("."))
			inCheckout := runScenario(t, file, "--exact")
			t.Chdir(user)
			if trace := runScenario(t, file, "--exact"); trace != inCheckout {
				t.Errorf("the same seed gave the traces %s and %s", inCheckout, trace)
			}
			if runScenario(t, file, "--exact", "--seed", "2") == inCheckout {
				t.Errorf("another seed gave the same trace %q", inCheckout)
			}
		})
	}
}

// outcome is the output of sim test.
type outcome struct {
	Passed  bool
	Tests   []struct{ Runs int }
	Failure struct {
		Message, File string
		Seed, Faults  int
	}
	Replay struct {
		NativeRuns   int `json:"native_runs"`
		NativePassed int `json:"native_passed"`
	}
	Result struct {
		TraceHash string `json:"trace_hash"`
	}
}

func simTest(t *testing.T, build fixture.Build, dir string, flags ...string) outcome {
	t.Helper()
	r := fixture.Execute(t, build.Binary(t), append([]string{"sim", "test", dir, "-o", "json"}, flags...)...)
	if r.Stdout == "" {
		t.Fatal(r.Stderr)
	}
	return fixture.DecodeJSON[outcome](t, r.Stdout)
}

// findAndReplay expects sim test to find a failure with this message within 100 seeds, and to repeat it exactly.
func findAndReplay(t *testing.T, build fixture.Build, dir, test, message string, replays int) (file string) {
	t.Helper()
	found := simTest(t, build, dir, "--run", test+"$", "--runs", "100")
	t.Logf("%+v", found)
	// A case cannot shrink if its race needs the very moment that the other faults lead to. A user would search on.
	for retries := 0; found.Failure.Faults > 3 && retries < 2; retries++ {
		found = simTest(t, build, dir, "--run", test+"$", "--runs", "100", "--seed", fmt.Sprint(found.Failure.Seed+1))
		t.Logf("%+v", found)
	}
	if !strings.Contains(found.Failure.Message, message) || found.Failure.Faults > 3 || found.Result.TraceHash == "" {
		t.Fatalf("want an exact run with %q, and at most 3 faults", message)
	}
	for i := range replays {
		flags := []string{"--replay", found.Failure.File}
		if i%2 == 0 {
			flags = append(flags, "--logs", filepath.Join(t.TempDir(), "logs"))
		}
		if again := simTest(t, build, dir, flags...); again.Failure != found.Failure || again.Result != found.Result {
			t.Errorf("replay %d differs: %+v", i, again)
		}
	}
	return found.Failure.File
}

// plantedBugs has a part of each test's error.
var plantedBugs = map[string]string{
	"TestMerge": "has lost", "TestCache": "is stale", "TestCounter": "has counted", "TestQuorum": "has gone back", "TestShard": "is scraped by",
	"TestWriteBehind": "are not stored", "TestJobLock": "is billed twice", "TestCheckThenAct": "is sold twice", "TestRetry": "is charged",
	"TestDualWrite": "are not published",
}

// Each saved case must still fail after an unrelated edit, which changes the order of goroutines in an exact run. The step
// sim-bugs runs this test.
func TestSimTestFindsPlantedBugs(t *testing.T) {
	dir := bugsModule(t)
	files := map[string]string{}
	for test, message := range plantedBugs {
		t.Run(test, func(t *testing.T) { files[test] = findAndReplay(t, fixture.Standard, dir, test, message, 1) })
	}
	addFile(t, dir, "edit_test.go", "package bugs\nvar unrelated = make([]*int, 100_000)\n")
	for test, file := range files {
		const replays = 10
		var failed, nativeRuns, nativePassed int
		traces := map[string]bool{}
		for range replays {
			again := simTest(t, fixture.Standard, dir, "--replay", file)
			if strings.Contains(again.Failure.Message, plantedBugs[test]) {
				failed++
			}
			traces[again.Result.TraceHash] = true
			nativeRuns += again.Replay.NativeRuns
			nativePassed += again.Replay.NativePassed
		}
		t.Logf("%s: %d of %d replays fail, and %d of %d native runs", test, failed, replays, nativeRuns-nativePassed, nativeRuns)
		if delete(traces, ""); failed < replays-1 || len(traces) > 1 { // A replay has no trace if only native runs fail.
			t.Errorf("%s: %d replays fail, with the traces %v", test, failed, traces)
		}
	}
}

func TestSimTestReplaysEntities(t *testing.T) {
	findAndReplay(t, fixture.Full, entitiesModule(t), "TestInMemory", "has lost additions", 2)
}

// SIM_RUNS overrides the number of seeds.
func TestSimTestPassesTheFixedVersions(t *testing.T) {
	dir := bugsModule(t)
	meshnode := fixture.Meshnode(t)
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -tags=fixed")
	for test := range plantedBugs {
		t.Log(fixture.MustExecute(t, meshnode, "sim", "test", dir, "--run", test+"$", "--runs", cmp.Or(os.Getenv("SIM_RUNS"), "100")))
	}
}
