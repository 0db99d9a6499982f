//go:build process && linux

// Package entityfixture adds to package fixture what only the tests of entities need: the full build, databases, a
// handle of the store, and the SDKs. See tests/README.md in the repository's root.
//
// This package is unstable.
package entityfixture

import (
	"cmp"
	"os"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/tests/fixture"
)

// Main is the TestMain of every folder that tests the full build. Child processes find the Python SDK of this tree,
// unless PYTHON_SDK names the directory of another.
func Main(m *testing.M) {
	os.Setenv("PGPASSWORD", pgtest.Password)
	os.Setenv("PYTHONPATH", cmp.Or(os.Getenv("PYTHON_SDK"), fixture.Path("entity/sdk/python")))
	fixture.Full.Main(m)
}

// Testdata returns the path of an app in entity/tests/testdata.
func Testdata(name string) string { return fixture.Path("entity/tests/testdata/" + name) }

// Worker returns the path of a program in entity/tests/internal.
func Worker(t *testing.T, name string) string {
	return fixture.Program(t, "entity/tests/internal/"+name)
}
