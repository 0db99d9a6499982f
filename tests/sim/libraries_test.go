//go:build process && linux && long

package sim

import (
	"regexp"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// Each library passes, or gets an error whose remedy works. The test applies the remedies through variables.
func TestLibrariesPassOrGetARemedy(t *testing.T) {
	dir := t.TempDir()
	fixture.MustExecute(t, "cp", "-r", "testdata/libraries/.", dir)
	fixture.MustExecute(t, "go", "-C", dir, "mod", "edit", "-replace", rootModule+"="+fixture.Path("."))
	fixture.MustExecute(t, "go", "-C", dir, "mod", "tidy")
	addFile(t, dir, "native_wasip1.go", "package libraries\nimport _ \"libraries/missing\"\n") // saves the exact build

	setting := regexp.MustCompile(`AllowLeaks: \[\]string\{(.*)\}`)
	for _, library := range []string{
		"golang-lru", "go-cache", "ttlcache", "ristretto", "otter", "bigcache", "cron", "ants", "go-metrics", "workqueue", "zap",
	} {
		t.Run(library, func(t *testing.T) {
			t.Setenv("LIBRARY", library)
			for range 3 {
				got := simTest(t, fixture.Standard, dir, "--runs", "3")
				message := got.Failure.Message
				switch allowed := setting.FindStringSubmatch(message); {
				case got.Passed:
					return
				case allowed != nil:
					t.Log(allowed[0])
					t.Setenv("ALLOW_LEAKS", "["+allowed[1]+"]")
				case strings.Contains(message, "keep its object in a package-level variable"):
					t.Log("it needs a package-level variable")
					t.Setenv("KEEP", "1")
				case strings.Contains(message, "use the library once before sim.Test"):
					t.Log("it must start outside")
					t.Setenv("START_OUTSIDE", "1")
				default:
					t.Fatalf("there is no remedy in:\n%s", message)
				}
			}
			t.Error("the remedies do not work")
		})
	}
}
