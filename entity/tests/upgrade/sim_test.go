//go:build process && linux

package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/meshnode/meshnode/sim/scenario"
	"github.com/meshnode/meshnode/tests/fixture"
)

const (
	simCaseTest    = "TestNodeKeepsItsProcess" // in testdata/simcase
	simCaseFailure = "the second node has restarted"
)

func TestScenariosOfEarlierReleasesKeepTheirMeaning(t *testing.T) {
	forEachRelease(t, "scenarios", func(t *testing.T, _ release, dir string) {
		for _, name := range []string{"init.yaml", "fuzz.yaml"} {
			saved := readFile(t, filepath.Join(dir, name))
			s, err := scenario.Parse(strings.NewReader(saved))
			fixture.Must(t, err)
			var parsed strings.Builder
			fixture.Must(t, s.Write(&parsed))
			wantValuesOf(t, decodeYAML(t, saved), decodeYAML(t, parsed.String()))
		}

		result := fixture.DecodeJSON[scenario.Result](t, run(t, dir, 1, fixture.Meshnode(t), "sim fuzz.yaml -o json"))
		if len(result.Broken) != 1 || !strings.Contains(result.Broken[0].Detail, "want at most 1ms") {
			t.Errorf("want fuzz.yaml to miss only its limit for the detection of a crash; got %+v", result.Broken)
		}
	})
}

func saveScenarios(t *testing.T, r release, dir string) {
	writeFile(t, filepath.Join(dir, "init.yaml"), run(t, dir, 0, r.binary(t), "sim init"))
	// No crash is detected that fast, so the first seed fails. A small scenario is quick to shrink.
	run(t, dir, 1, r.binary(t), "sim fuzz --workers 1 --out fuzz.yaml --set expect.detect=1ms --seed 2 --set duration=15s --set nodes=3",
		"--set", "workload={rate: 5}", "--set", "timeline=[{at: 1s, do: crash, nodes: 1}]")
}

func TestSchedulesOfEarlierReleasesStillFailTheirTest(t *testing.T) {
	forEachRelease(t, "schedule", func(t *testing.T, _ release, dir string) {
		saved := readFile(t, filepath.Join(dir, "found.yaml"))
		s, err := scenario.ParseSchedule(strings.NewReader(saved))
		fixture.Must(t, err)
		wantValuesOf(t, decodeYAML(t, saved), decodeYAML(t, s.String()))

		built := fixture.Built(t, "simcase", func(dir string) {
			fixture.MustExecute(t, "go", "-C", testdata("simcase"), "test", "-c", "-ldflags=-s", "-o", dir+"/test")
		})
		project := t.TempDir()
		writeFile(t, filepath.Join(project, "testdata/sim", simCaseTest, "found.yaml"), saved)
		out := run(t, project, 1, built+"/test", "")
		_, ofSchedule, _ := strings.Cut(out, "--- FAIL: "+simCaseTest+"/found.yaml")
		if ofSchedule, _, _ = strings.Cut(ofSchedule, "replay: "); !strings.Contains(ofSchedule, simCaseFailure) {
			t.Errorf("want the saved schedule to fail with %q; got:\n%s", simCaseFailure, out)
		}
	})
}

func saveSchedule(t *testing.T, r release, dir string) {
	project := filepath.Join(fixture.Checkout(t, r.commit), "simcase")
	fixture.Must(t, os.RemoveAll(project))
	fixture.Must(t, os.CopyFS(project, os.DirFS(testdata("simcase"))))
	out := run(t, project, 1, r.binary(t), "sim test . --workers 1")
	files, _ := filepath.Glob(filepath.Join(project, "testdata/sim", simCaseTest, "*.yaml")) // The pattern is valid.
	if len(files) != 1 {
		t.Fatalf("want one saved schedule; got %v:\n%s", files, out)
	}
	writeFile(t, filepath.Join(dir, "found.yaml"), readFile(t, files[0]))
}

func decodeYAML(t *testing.T, text string) (value any) {
	fixture.Must(t, yaml.Unmarshal([]byte(text), &value))
	return value
}
