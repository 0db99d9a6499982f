//go:build process && linux

package entityfixture

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/npm"
	"github.com/meshnode/meshnode/tests/fixture"
)

// AppsAt returns a directory with this tree's apps, and the TypeScript SDK of another commit.
func AppsAt(t *testing.T, commit string) (dir string) {
	t.Helper()
	tree := fixture.Checkout(t, commit)
	return fixture.Built(t, commit+"apps", func(dir string) {
		fixture.Must(t, npm.BuildSDK(t.Context(), tree, dir+"/node_modules/meshnode"))
		fixture.MustExecute(t, "cp", "-r", Testdata("")+"/.", dir)
	})
}

// TypeScriptSDK returns a built copy of entity/sdk/typescript, with its tests and their packages.
func TypeScriptSDK(t *testing.T) (dir string) {
	t.Helper()
	return fixture.Built(t, "typescript", func(dir string) { fixture.Must(t, npm.BuildSDK(t.Context(), fixture.Path("."), dir)) })
}

// Apps returns a directory with the apps of entity/tests/testdata, the conformance suite and the counter example. They
// import the packed TypeScript SDK, as a user's would.
func Apps(t *testing.T) (dir string) {
	t.Helper()
	return fixture.Built(t, "apps", func(dir string) {
		fixture.Must(t, npm.InstallPacked(t.Context(), TypeScriptSDK(t), dir))
		fixture.Must(t, os.Symlink(TypeScriptSDK(t)+"/node_modules/zod", dir+"/node_modules/zod"))
		fixture.MustExecute(t, "cp", "-r", Testdata("")+"/.", fixture.Path("entity/sdk/conformance"), fixture.Path("entity/examples/counter"), dir)
	})
}

// VitestProject returns a copy of entity/tests/testdata/shop that has Vitest and the TypeScript SDK.
func VitestProject(t *testing.T) (dir string) {
	t.Helper()
	return fixture.Built(t, "vitest", func(dir string) {
		fixture.Must(t, npm.Install(t.Context(), Testdata("shop"), dir))
		fixture.MustExecute(t, "cp", "-a", TypeScriptSDK(t), dir+"/node_modules/meshnode")
	})
}

// Example returns a copy of an example, which its own script prestart has built, as its README does.
func Example(t *testing.T, name string) (dir string) {
	t.Helper()
	folder := "/entity/examples/" + name
	return fixture.Built(t, "example-"+name, func(tree string) {
		fixture.Must(t, npm.Copy(fixture.Path("entity/sdk/typescript"), tree+"/entity/sdk/typescript"))
		fixture.Must(t, npm.Copy(fixture.Path(folder), tree+folder))
		fixture.MustExecute(t, "npm", "--prefix", tree+folder, "run", "prestart")
	}) + folder
}

// SDK is a language with an SDK.
type SDK struct{ Name, Interpreter, Extension string }

// SDKs lists TypeScript, and then Python.
var SDKs = []SDK{{"typescript", "node", ".mjs"}, {"python", "/usr/bin/python3", ".py"}}

// Command returns the command line of a program in Apps, such as "jobs/jobs". env has variables for it, as NAME=VALUE.
func (s SDK) Command(t *testing.T, program string, env ...string) []string {
	t.Helper()
	return slices.Concat([]string{"env"}, env, []string{s.Interpreter, filepath.Join(Apps(t), program+s.Extension)})
}

// ForEachSDK runs a test for both SDKs in parallel.
func ForEachSDK(t *testing.T, test func(t *testing.T, s SDK)) {
	t.Parallel()
	for _, s := range SDKs {
		t.Run(s.Name, func(t *testing.T) {
			t.Parallel()
			test(t, s)
		})
	}
}
