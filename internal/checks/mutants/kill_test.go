//go:build process

package mutants

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A mutant is killed if its test passes without it, and fails with it for the expected reason. A build
// failure does not count. MUTANTS is a regexp that selects mutants by name.
func TestMutantsAreKilled(t *testing.T) {
	selected := regexp.MustCompile(os.Getenv("MUTANTS"))
	mutants := slices.DeleteFunc(load(t, "*.yaml"), func(m mutant) bool { return !selected.MatchString(m.Name) })
	if len(mutants) == 0 {
		t.Fatalf("no mutant matches %q", selected)
	}
	passed := map[[3]string]bool{}
	for i, m := range mutants {
		t.Run(m.Name, func(t *testing.T) {
			overlay := writeOverlay(t, m.apply(t))
			if test := [3]string{m.Package, m.Test, m.Tags}; !passed[test] {
				if out, err := m.runTest(t, 1, ""); err != nil || !strings.Contains(out, "--- PASS: "+m.Test+" ") {
					t.Fatalf("%s does not pass without the mutant: %v\n%s", m.Test, err, excerpt(out))
				}
				passed[test] = true
			}
			out, err := m.runTest(t, max(m.Runs, 1), "-overlay="+overlay)
			if err == nil {
				t.Fatalf("survived: %s passes", m.Test)
			}
			report := regexp.MustCompile(".*(" + m.Reports + ").*").FindString(out)
			if report == "" || !strings.Contains(out, "--- FAIL: "+m.Test+" ") {
				t.Fatalf("want %s to fail with %q, got:\n%s", m.Test, m.Reports, excerpt(out))
			}
			t.Logf("%d of %d killed by %s: %.200s", i+1, len(mutants), m.Test, strings.TrimSpace(report))
		})
	}
}

// quickBuild turns off optimization and debug information, because building takes most of the time.
const quickBuild = `'-gcflags=github.com/meshnode/meshnode/...=-N -l -dwarf=false'`

// runTest passes buildFlag in GOFLAGS, so that it also applies to the programs that the test builds.
func (m *mutant) runTest(t *testing.T, runs int, buildFlag string) (string, error) {
	cmd := exec.CommandContext(t.Context(), "go", "test", "-v", "-vet=off", "-failfast", "-timeout=5m", fmt.Sprint("-count=", runs),
		"-tags="+m.Tags, "-run=^"+strings.ReplaceAll(m.Test, "/", "$/^")+"$", "./"+m.Package)
	cmd.Dir = repoRoot
	if m.Tags != "process" { // real processes must keep up with their load
		buildFlag += " " + quickBuild
	}
	cmd.Env = append(cmd.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -ldflags=-s "+buildFlag)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// writeOverlay returns the path of a file for go's -overlay. Unlike a copy of the whole tree, an overlay
// shares the build cache with the original.
func writeOverlay(t *testing.T, sources map[string]string) string {
	write := func(content []byte) string {
		path := filepath.Join(t.TempDir(), "overlay")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	copies := map[string]string{}
	for file, source := range sources {
		original, err := filepath.Abs(filepath.Join(repoRoot, file))
		if err != nil {
			t.Fatal(err)
		}
		copies[original] = write([]byte(source))
	}
	text, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		t.Fatal(err)
	}
	return write(text)
}

// excerpt returns the start of a test's output. Most of the rest is the logs of the nodes.
func excerpt(out string) string {
	lines := strings.SplitAfter(out, "\n")
	return strings.Join(lines[:min(len(lines), 40)], "")
}
