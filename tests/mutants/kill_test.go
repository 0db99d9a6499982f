//go:build process

package mutants

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

var file = flag.String("file", "*.yaml", "a pattern for the files in testdata")

// A mutant is killed if its test passes without it, and fails with it for the expected reason. A build
// failure does not count. MUTANTS is a regexp that selects mutants by name.
func TestMutantsAreKilled(t *testing.T) {
	selected := regexp.MustCompile(os.Getenv("MUTANTS"))
	mutants := slices.DeleteFunc(load(t, *file), func(m mutant) bool { return !selected.MatchString(m.Name) })
	if len(mutants) == 0 {
		t.Fatalf("no mutant matches %q", selected)
	}
	all := newSchemata(t, mutants)
	sharedOverlay := "-overlay=" + writeOverlay(t, all.sources())
	controls := newControls(t, mutants, sharedOverlay)
	for i, m := range mutants {
		t.Run(m.Name, func(t *testing.T) {
			if !m.usesProcesses() {
				t.Parallel()
			}
			overlay := sharedOverlay
			binary, err := controls[m.target()]()
			if err == nil && !all.has[m.Name] {
				sources := all.sources() // so that the packages below the mutant need no new build
				maps.Copy(sources, m.apply(t))
				overlay = "-overlay=" + writeOverlay(t, sources)
				binary, err = m.build(t, overlay)
			}
			if err != nil {
				t.Fatal(err)
			}
			out, err := m.run(t, binary, max(m.Runs, 1), overlay, m.Name)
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

// target identifies a test, or without one its binary.
type target struct{ pkg, tags, test string }

func (m *mutant) target() target { return target{pkg: m.Package, tags: m.Tags, test: m.Test} }

// usesProcesses reports whether the test runs real processes, which must keep up with their load.
func (m *mutant) usesProcesses() bool { return m.Tags == "process" }

// newControls returns functions that check that a test passes while no mutant is active, and return its binary. They
// link each package once, and run each test once.
func newControls(t *testing.T, mutants []mutant, overlay string) map[target]func() (string, error) {
	builds := map[target]func() (string, error){}
	controls := map[target]func() (string, error){}
	for _, m := range mutants {
		pkg := target{pkg: m.Package, tags: m.Tags}
		builds[pkg] = sync.OnceValues(func() (string, error) { return m.build(t, overlay) })
		controls[m.target()] = sync.OnceValues(func() (string, error) {
			binary, err := builds[pkg]()
			if err != nil {
				return "", err
			}
			if out, err := m.run(t, binary, 1, overlay, ""); err != nil || !strings.Contains(out, "--- PASS: "+m.Test+" ") {
				return "", fmt.Errorf("%s does not pass without the mutant:\n%s", m.Test, excerpt(out))
			}
			return binary, nil
		})
	}
	return controls
}

// build returns the path of the package's test binary, which lasts as long as t.
func (m *mutant) build(t *testing.T, buildFlag string) (string, error) {
	binary := filepath.Join(t.TempDir(), filepath.Base(m.Package)+".test")
	if out, err := m.execute(t, buildFlag, "", "go", "test", "-c", "-vet=off", "-tags="+m.Tags, "-o", binary); err != nil {
		return "", fmt.Errorf("building %s: %w\n%s", m.Package, err, excerpt(out))
	}
	return binary, nil
}

func (m *mutant) run(t *testing.T, binary string, runs int, buildFlag, active string) (string, error) {
	return m.execute(t, buildFlag, active, binary, "-test.v", "-test.failfast", "-test.timeout=20m", fmt.Sprint("-test.count=", runs),
		"-test.run=^"+strings.ReplaceAll(m.Test, "/", "$/^")+"$")
}

// execute passes buildFlag in GOFLAGS, so that it also applies to the programs that the test builds.
func (m *mutant) execute(t *testing.T, buildFlag, active, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = filepath.Join(repoRoot, m.Package)
	cmd.Env = append(cmd.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -ldflags=-s "+buildFlag, activeMutant+"="+active)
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
