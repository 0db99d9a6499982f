//go:build process && linux

package examples

import (
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// The Go examples start their own processes. They need Debian's fortunes, and Redis.
func TestExamplesInGo(t *testing.T) {
	for command, want := range map[string]string{
		"run ./examples/search computer system":                         "same documents and scores",
		"run ./examples/scraper":                                        "2 nodes scrape all 60 targets",
		"run ./examples/ingester":                                       "all 100 series have version 2",
		"-C entity run ./examples/stream-windows":                       "30000 events sent: 28434 counted, 1566 too late",
		"-C entity run ./examples/compute":                              "all 3000 ranks equal",
		"-C entity run ./examples/rate-limiter":                         "durable buckets allowed 20,",
		"-C entity/examples/rate-limiter/compare run . -duration 200ms": "meshnode, durable",
		"test -count=1 ./examples/search -fortunes":                     "ok",
	} {
		if out := fixture.MustExecute(t, "env", append([]string{"-C", fixture.Path("."), "go"}, strings.Fields(command)...)...); !strings.Contains(out, want) {
			t.Errorf("go %s: want %q in:\n%s", command, want, out)
		}
	}
}
