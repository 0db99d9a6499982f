//go:build process && linux && long

package sim

import (
	"cmp"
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

// findAndReplay expects sim test to find a failure with this message, and to repeat it exactly.
func findAndReplay(t *testing.T, build fixture.Build, dir, test, message string, replays int) {
	t.Helper()
	type outcome struct {
		Failure struct {
			Message, File string
			Seed, Faults  int
		}
		Result struct {
			TraceHash string `json:"trace_hash"`
		}
	}
	run := func(flags ...string) outcome {
		t.Helper()
		r := fixture.Execute(t, build.Binary(t), append([]string{"sim", "test", dir, "-o", "json"}, flags...)...)
		return fixture.DecodeJSON[outcome](t, r.Stdout)
	}
	found := run("--run", test)
	t.Logf("%+v", found)
	if !strings.Contains(found.Failure.Message, message) || found.Failure.Faults > 3 || found.Result.TraceHash == "" {
		t.Fatalf("want an exact run with %q, and at most 3 faults", message)
	}
	for i := range replays {
		flags := []string{"--replay", found.Failure.File}
		if i%2 == 0 {
			flags = append(flags, "--logs", filepath.Join(t.TempDir(), "logs"))
		}
		if again := run(flags...); again != found {
			t.Errorf("replay %d differs: %+v", i, again)
		}
	}
}

func TestSimTestFindsPlantedBugs(t *testing.T) {
	dir := bugsModule(t)
	for test, message := range map[string]string{
		"TestMerge": "has lost", "TestCache": "is stale", "TestCounter": "has counted", "TestQuorum": "has gone back", "TestShard": "is scraped by",
	} {
		t.Run(test, func(t *testing.T) { findAndReplay(t, fixture.Standard, dir, test, message, 10) })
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
	for _, test := range []string{"TestMerge", "TestCache", "TestCounter", "TestQuorum", "TestShard"} {
		t.Log(fixture.MustExecute(t, meshnode, "sim", "test", dir, "--run", test, "--runs", cmp.Or(os.Getenv("SIM_RUNS"), "20")))
	}
}
