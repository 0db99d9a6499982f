//go:build process && linux

package upgrade

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

const exportApp = "python3 upgraded/app.py"

func TestExportsOfEarlierReleasesImportWhole(t *testing.T) {
	forEachRelease(t, "export", func(t *testing.T, _ release, dir string) {
		n := thisTree(t).start(t, emptyStoreFlags(t, "builtin"), exportApp)
		n.await("call room.Read --key unused")
		n.want("pause room") // An export has the timers' times of day, so they are overdue sooner or later.
		n.want("entity import room " + filepath.Join(dir, "rooms.jsonl"))
		n.want("entity show room lobby", `"topic":"tea"`, `"size":2`)
		n.want("call room.Read --key lobby", `[["hello","tea"],[["hello",0],["tea",1]]]`)
		n.await("entity find room topic --equals tea", "lobby")

		saved, savedDues := parseExport(t, readFile(t, filepath.Join(dir, "rooms.jsonl")))
		imported, dues := parseExport(t, n.MustRun("entity export room"))
		wantValuesOf(t, saved, imported)
		// An import turns a due time into a delay, which begins with its commit.
		isKept := func(saved, due time.Time) bool { return due.Sub(saved).Abs() < testkit.Timeout }
		if len(dues) != 2 || !slices.EqualFunc(savedDues, dues, isKept) {
			t.Errorf("want two timers, due at %v; got %v", savedDues, dues)
		}
	})
}

// parseExport returns the lines of the entities and rows, and apart from them, the due times of the timers.
func parseExport(t *testing.T, export string) (lines []any, dues []time.Time) {
	due := regexp.MustCompile(`,"due":("[^"]+")`)
	for _, match := range due.FindAllStringSubmatch(export, -1) {
		dues = append(dues, fixture.DecodeJSON[time.Time](t, match[1]))
	}
	for line := range strings.Lines(due.ReplaceAllString(export, "")) {
		if fields := fixture.DecodeJSON[map[string]any](t, line); fields["key"] != nil {
			lines = append(lines, fields)
		}
	}
	return lines, dues
}

func saveExport(t *testing.T, r release, dir string) {
	old := r.program(t).start(t, emptyStoreFlags(t, "builtin"), exportApp)
	old.await(`call room.Say "hello" --key lobby --id first`)
	old.await(`call room.Say "tea" --key lobby --id second`)
	old.await("call room.Schedule --key timed --id schedule")
	writeFile(t, filepath.Join(dir, "rooms.jsonl"), old.MustRun("entity export room"))
}
