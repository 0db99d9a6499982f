//go:build process && linux

package upgrade

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/npm"
	"github.com/meshnode/meshnode/tests/fixture"
)

// release has a folder in testdata, with what that release has stored. To add one, add a row to releases, and run:
//
//	go -C entity/tests test -tags process ./upgrade -run EachRelease -save VERSION
//
// That needs the repository's history, PostgreSQL and MongoDB. -run EachRelease/VERSION/KIND replaces one fixture.
// The tests that open the fixtures build no old code.
type release struct {
	version        string
	commit         string
	clusterVersion int // of the stores that it creates
}

var releases = []release{
	{"0.1", "6b56148fa56cd609fe222b51ae90bc64c0f17d31", 1},
	{"0.2", "8bbb9edee98c8499781ed5248ff1c163bd818adb", 1},
	{"0.3", "109ed95ee176d8b5bfe470e101b02d0346ca31e1", 1},
	{"0.4", "bc90e1ae83e1242d5f50d5be7bf0064a9ae9c234", 2},
	{"0.5", "f0cc76efc973033d426a2f6b6d2a7cb8b174a45e", 3},
	{"0.6", "ae2a591318913b79996d7695cc851fa627e3aab1", 4},
}

// fixtureKind is a folder in the folder of each release from first to last.
type fixtureKind struct {
	name  string
	first string // the release that has introduced the feature
	last  string // empty for all later releases
	save  func(t *testing.T, r release, dir string)
}

func fixtureKinds() []fixtureKind {
	return []fixtureKind{
		{name: "builtin", first: "0.1", save: saveStoreAndBackup},
		{name: "postgres", first: "0.1", save: saveStoreAndBackup},
		{name: "mongodb", first: "0.2", save: saveStoreAndBackup},
		{name: "export", first: "0.3", save: saveExport},
		{name: "datadir", first: "0.1", save: saveDataDir},
		{name: "config", first: "0.3", save: saveConfig},
		{name: "scenarios", first: "0.1", save: saveScenarios},
		{name: "schedule", first: "0.5", save: saveSchedule},
		{name: "runs", first: "0.4", last: "0.5", save: saveRuns},        // The stores have open runs too.
		{name: "sets", first: "0.5", last: "0.5", save: saveRunWithASet}, // Later releases refuse to start that run.
	}
}

var save = flag.String("save", "", "build the release with this `version`, and have it replace its fixtures")

// This test is not parallel, so it saves the fixtures before the others open them.
func TestEachReleaseHasItsFixtures(t *testing.T) {
	if *save != "" && indexOf(*save) < 0 {
		t.Fatalf("-save %s: add that version to releases first", *save)
	}
	if latest := releases[len(releases)-1]; latest.commit != fixture.Baseline {
		t.Errorf("the latest fixtures are of %s; add the baseline to releases", latest.version)
	}
	for _, r := range releases {
		t.Run(r.version, func(t *testing.T) {
			for _, kind := range fixtureKinds() {
				t.Run(kind.name, func(t *testing.T) {
					dir := r.path(kind.name)
					if r.version == *save && r.has(kind.name) {
						t.Parallel()
						fixture.Must(t, os.RemoveAll(dir))
						fixture.Must(t, os.MkdirAll(dir, 0o755))
						kind.save(t, r, dir)
					}
					files, _ := os.ReadDir(dir) // A missing folder has none.
					if exists := len(files) > 0; exists != r.has(kind.name) {
						t.Errorf("%s has %d files, which contradicts fixtureKinds; -save %s writes missing fixtures", dir, len(files), r.version)
					}
				})
			}
		})
	}
}

// forEachRelease runs a test in parallel for the releases that have a kind of fixture, and passes it that folder.
func forEachRelease(t *testing.T, kind string, test func(t *testing.T, r release, dir string)) {
	t.Parallel()
	for _, r := range releases {
		if r.has(kind) {
			t.Run(r.version, func(t *testing.T) {
				t.Parallel()
				test(t, r, r.path(kind))
			})
		}
	}
}

func indexOf(version string) int {
	return slices.IndexFunc(releases, func(r release) bool { return r.version == version })
}

func (r release) isBefore(version string) bool { return indexOf(r.version) < indexOf(version) }

func (r release) has(kind string) bool {
	kinds := fixtureKinds()
	k := kinds[slices.IndexFunc(kinds, func(k fixtureKind) bool { return k.name == kind })]
	isTooNew := k.last != "" && indexOf(r.version) > indexOf(k.last)
	return !r.isBefore(k.first) && !isTooNew
}

func (r release) path(kind string) string { return testdata(filepath.Join(r.version, kind)) }

func testdata(name string) string { return fixture.Path("entity/tests/upgrade/testdata/" + name) }

// binary builds the release. Only the functions that save a fixture may call it, or program.
func (r release) binary(t *testing.T) string { return fixture.Checkout(t, r.commit) + "/meshnode" }

func (r release) program(t *testing.T) program {
	p := program{role: "old", binary: r.binary(t), dir: entityfixture.Testdata(""), pythonSDK: npm.SDK(fixture.Checkout(t, r.commit), "python")}
	if !r.isBefore("0.2") { // Only Python apps run on 0.1.
		p.dir = entityfixture.AppsAt(t, r.commit)
	}
	return p
}
