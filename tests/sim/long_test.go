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

func TestSimTestFindsPlantedBugs(t *testing.T) {
	type outcome struct {
		Failure struct {
			Message, File string
			Seed, Faults  int
		}
		Result struct {
			TraceHash string `json:"trace_hash"`
		}
	}
	dir := bugsModule(t)
	run := func(t *testing.T, flags ...string) outcome {
		t.Helper()
		r := fixture.Execute(t, fixture.Meshnode(t), append([]string{"sim", "test", dir, "-o", "json"}, flags...)...)
		return fixture.DecodeJSON[outcome](t, r.Stdout)
	}
	for test, message := range map[string]string{
		"TestMerge": "has lost", "TestCache": "is stale", "TestCounter": "has counted", "TestQuorum": "has gone back", "TestShard": "is scraped by",
	} {
		t.Run(test, func(t *testing.T) {
			found := run(t, "--run", test)
			t.Logf("%+v", found)
			if !strings.Contains(found.Failure.Message, message) || found.Failure.Faults > 3 || found.Result.TraceHash == "" {
				t.Fatalf("want an exact run with %q, and at most 3 faults", message)
			}
			for i := range 10 {
				flags := []string{"--replay", found.Failure.File}
				if i%2 == 0 {
					flags = append(flags, "--logs", filepath.Join(t.TempDir(), "logs"))
				}
				if again := run(t, flags...); again != found {
					t.Errorf("replay %d differs: %+v", i, again)
				}
			}
		})
	}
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
