//go:build process && linux

// Package frameworks runs the clients inside real web frameworks and over slow links, and apps beside real libraries and debuggers.
package frameworks

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestMain(m *testing.M) { entityfixture.Main(m) }

// project returns the folder with the apps and their packages. FRAMEWORK_PYTHONS lists the bin folders of Pythons that have the frameworks.
func project(t *testing.T) (dir string) {
	dir = fixture.NpmProject(t, "entity/tests/frameworks")
	fixture.MustExecute(t, "cp", "-aT", entityfixture.TypeScriptSDK(t), dir+"/node_modules/meshnode")
	t.Setenv("MESHNODE_BINARY", fixture.Meshnode(t))
	t.Setenv("PYTHONPATH", fixture.Path("entity/sdk/python"))
	return dir
}

func pythons() []string { return filepath.SplitList(os.Getenv("FRAMEWORK_PYTHONS")) }

func TestFrameworks(t *testing.T) {
	dir := project(t)
	t.Setenv("SLOW_LINK", fixture.Path("entity/tests/tracker/link.js"))
	t.Chdir(dir)
	for _, file := range []string{"links.test.js", "servers.test.js"} {
		t.Run(file, func(t *testing.T) { t.Log(fixture.MustExecute(t, "node", "--test-reporter", "spec", file)) })
	}
}
