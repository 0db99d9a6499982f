//go:build process && linux

package sim

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// bugsModule copies testdata/bugs into a module that requires this tree, and returns its directory.
func bugsModule(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	fixture.MustExecute(t, "cp", "-r", root+"/tests/sim/testdata/bugs/.", root+"/go.mod", root+"/go.sum", dir)
	fixture.MustExecute(t, "go", "-C", dir, "mod", "edit", "-module", "bugs",
		"-require", "github.com/meshnode/meshnode@v0.0.0", "-replace", "github.com/meshnode/meshnode="+root)
	return dir
}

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
	r := fixture.Execute(t, fixture.Meshnode(t), "sim", "test", dir, "--run", "TestShard", "-o", "json")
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
	if r := fixture.Execute(t, "go", "-C", dir, "test", "-run", "TestShard"); !strings.Contains(r.Stdout, "--- FAIL: TestShard/seed-") {
		t.Errorf("go test has not failed on the saved schedule:\n%s%s", r.Stdout, r.Stderr)
	}
}
