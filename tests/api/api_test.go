//go:build process && linux

// Package api compares the stable Go API with that of fixture.Baseline.
package api

import (
	"cmp"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/meshnode/meshnode/tests/fixture"
)

const module = "github.com/meshnode/meshnode"

// change matches a line of apidiff, such as "- ./rpc.(*Spec).Name: removed".
var change = regexp.MustCompile(`(?m)^- (?:package \S+?meshnode/meshnode|\.)/([\w/-]+)(?:\.\(?\*?(\w+)(?:\[.*?\])?\)?)?(?:\.(\w+))?(?:, method set of \S*?(\w+))?: (.*)`)

// isStable reports whether a listing like api.txt has a package, or a name in it, or a member of that.
func isStable(listing, pkg, name, member string) bool {
	if alias := regexp.MustCompile(`(?m)^(\S+): type (\w+) = ` + path.Base(pkg) + `\.` + name + `$`).FindStringSubmatch(listing); alias != nil {
		pkg, name = alias[1], alias[2]
	}
	return regexp.MustCompile(`(?m)^` + pkg + `: \w+ \(?\*?` + name + `\b(\) |\.)?` + member + `\b`).MatchString(listing)
}

// workspace returns a go.work with the published modules of a checkout, so that apidiff loads them as one.
func workspace(t *testing.T, tree string) string {
	dir := t.TempDir()
	args := []string{"GOWORK=" + dir + "/go.work", "go", "work", "init", tree}
	if hasEntityModule(tree) {
		args = append(args, tree+"/entity")
	}
	fixture.MustExecute(t, "env", args...)
	return dir + "/go.work"
}

func hasEntityModule(tree string) bool {
	_, err := os.Stat(tree + "/entity/go.mod")
	return err == nil
}

// breaks returns the incompatible changes to the stable names of the checkout old.
func breaks(t *testing.T, old, current string) (found []string) {
	apidiff := strings.TrimSpace(fixture.Execute(t, "go", "-C", fixture.Path("tools"), "tool", "-n", "apidiff").Stdout)
	export := func(dir string) string {
		file := filepath.Join(t.TempDir(), "api")
		cmd := exec.CommandContext(t.Context(), apidiff, "-m", "-w", file, module)
		cmd.Dir = dir
		cmd.Env = append(cmd.Environ(), "GOWORK="+workspace(t, dir))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return file
	}
	listing, err := os.ReadFile(old + "/api.txt")
	fixture.Must(t, err)
	report := fixture.Execute(t, apidiff, "-m", "-incompatible", export(old), export(current))
	if report.Status != 0 {
		t.Fatal(report.Stderr)
	}
	for line := range strings.Lines(report.Stdout) {
		m := change.FindStringSubmatch(line)
		if m != nil && strings.HasPrefix(m[5], "added") { // to an interface
			m[3] = ""
		}
		if m == nil || isStable(string(listing), m[1], cmp.Or(m[4], m[2]), m[3]) {
			found = append(found, line)
		}
	}
	return found
}

// announced lists the changes since the baseline for which the changelog gives an edit. Empty it when the baseline moves.
var announced = []string{
	"transport.Incoming.Scratch: removed",
	"transport.SRVResolver: removed", "transport/sockets.SRVResolver: removed", "transport/sockets.ResolveSRV: removed",
	"transport.SourceResolver: removed", "transport/sockets.SourceResolver: removed",
	"transport/sockets.Network.ResolveSRV: added", "transport/sockets.Network.Source: added", "transport/sockets.Network.HostAddrs: added",
}

func TestStableAPIIsCompatible(t *testing.T) {
	for _, line := range breaks(t, fixture.Checkout(t, fixture.Baseline), fixture.Path(".")) {
		if !slices.ContainsFunc(announced, func(entry string) bool { return strings.HasPrefix(line, "- ./"+entry) }) {
			t.Error(line)
		}
	}
}

func TestOnlyChangesOfStableNamesCount(t *testing.T) {
	module := func(source string) string {
		dir := t.TempDir()
		fixture.Must(t, os.CopyFS(dir, fstest.MapFS{
			"go.mod":  {Data: []byte("module github.com/meshnode/meshnode\ngo 1.27")},
			"api.txt": {Data: []byte("p: type I interface\np: type T struct\np: method (*T) M()\np: func F()\n")},
			"p/p.go":  {Data: []byte("package p; type T struct{ core }; type core struct{}; " + source)},
		}))
		return dir
	}
	old := module("type I interface{}; func (*core) M() {}; func (*T) Unstable() {}; func F() {}; func Unstable() {}")
	if got := breaks(t, old, module("type I interface{ Added() }; func F(int) {}")); len(got) != 4 {
		t.Errorf("got %q; want I, M, F, and that T no longer implements I", got)
	}
}
