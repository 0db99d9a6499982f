//go:build process && linux

package sim

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

const rootModule = "github.com/meshnode/meshnode"

// userModule copies a folder of testdata into a module that requires one of ours, with its versions.
func userModule(t *testing.T, folder, required string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	ours := fixture.Path(strings.TrimPrefix(required, rootModule))
	fixture.MustExecute(t, "cp", "-r", "testdata/"+folder+"/.", ours+"/go.mod", ours+"/go.sum", dir)
	fixture.MustExecute(t, "go", "-C", dir, "mod", "edit", "-module", folder,
		"-require", required+"@v0.0.0", "-replace", required+"="+ours, "-replace", rootModule+"="+fixture.Path("."))
	return dir
}

// bugsModule returns a module that requires only the mesh.
func bugsModule(t *testing.T) string { return userModule(t, "bugs", rootModule) }

// entitiesModule returns a module that requires both of ours.
func entitiesModule(t *testing.T) string { return userModule(t, "entities", rootModule+"/entity") }

func addFile(t *testing.T, dir, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestSimTestRefusesWhatItCannotRun(t *testing.T) {
	dir := bugsModule(t)
	refuses := func(want string, flags ...string) {
		t.Helper()
		r := fixture.Execute(t, fixture.Meshnode(t), append([]string{"sim", "test", dir}, flags...)...)
		if r.Status != 1 || !strings.Contains(r.Stderr, want) {
			t.Errorf("want exit status 1 and %q, got %d\n%s%s", want, r.Status, r.Stdout, r.Stderr)
		}
	}
	refuses("no test in", "--run", "Nothing")
	refuses("has no test TestGone", "--replay", addFile(t, dir, "gone.yaml", "{test: TestGone, seed: 1, nodes: 5}"))
	refuses("it is for 3 nodes", "--replay", addFile(t, dir, "unfit.yaml", "{test: TestShard, seed: 1, nodes: 3, duration: 10s}"))
	addFile(t, dir, "broken_test.go", "package bugs\nvar _ = missing\n")
	refuses("undefined: missing")
}

// The package does not compile for WebAssembly, so the command must do with native runs.
func TestSimTestSavesAFailureForGoTest(t *testing.T) {
	dir := bugsModule(t)
	addFile(t, dir, "native_wasip1.go", "package bugs\nimport _ \"bugs/missing\"\n")
	r := fixture.Execute(t, fixture.Standard.Binary(t), "sim", "test", dir, "--run", "TestShard", "-o", "json")
	found := fixture.DecodeJSON[struct {
		NotExact string `json:"not_exact"`
		Failure  struct {
			Message string
			Faults  int
		}
	}](t, r.Stdout)
	if r.Status != 1 || !strings.Contains(found.Failure.Message, "is scraped by") || found.Failure.Faults > 3 || !strings.Contains(found.NotExact, "wasip1") {
		t.Fatalf("exit status %d: %+v\n%s", r.Status, found, r.Stderr)
	}
	// The planted bug is a race, which about one native run in 30 misses. The test's own search fails too, so -failfast would end after one run.
	if r := fixture.Execute(t, "go", "-C", dir, "test", "-run", "TestShard", "-count=10"); !strings.Contains(r.Stdout, "--- FAIL: TestShard/seed-") {
		t.Errorf("go test has not failed on the saved schedule:\n%s%s", r.Stdout, r.Stderr)
	}
}

// rareFailure fails only in its seventh run. Each run claims its number by creating a directory.
const rareFailure = `package bugs
import ("fmt"; "os"; "testing"; "github.com/meshnode/meshnode/sim")
func TestRare(t *testing.T) {
	run := 1
	for ; run < 100 && os.Mkdir(fmt.Sprint("run-", run), 0o755) != nil; run++ {}
	sim.Test(t, sim.Config{Nodes: 1}, func(t *testing.T, _ *sim.Cluster) {
		if run == 7 {
			t.Error("a rare race")
		}
	})
}
`

func TestReplayFailsIfAnyRunFails(t *testing.T) {
	dir := bugsModule(t)
	addFile(t, dir, "rare_test.go", rareFailure)
	file := addFile(t, dir, "rare.yaml", "{test: TestRare, seed: 1, nodes: 1, native-only: true}")
	r := fixture.Execute(t, fixture.Standard.Binary(t), "sim", "test", dir, "--replay", file)
	for _, want := range []string{"a rare race", "19 of 20 native runs passed", "the file says native-only"} {
		if r.Status != 1 || !strings.Contains(r.Stdout, want) {
			t.Errorf("want exit status 1 and %q, got %d\n%s%s", want, r.Status, r.Stdout, r.Stderr)
		}
	}
}

// The entities are in the user's test binary, so the standard build can search it too.
func TestSimTestRunsEntities(t *testing.T) {
	out := fixture.MustExecute(t, fixture.Standard.Binary(t), "sim", "test", entitiesModule(t), "--run", "TestDurable", "--runs", "2")
	if !strings.Contains(out, "PASS: TestDurable, 2 seeds") {
		t.Errorf("want two passed seeds, got\n%s", out)
	}
}
