//go:build process && linux

package workload

import (
	"fmt"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

// BoxApp returns the command line of testdata/box.py, whose counters a test calls with meshnode call.
func BoxApp() []string { return []string{"python3", entityfixture.Testdata("box.py")} }

// AddToBox calls Add once on a key, which must then have the given count.
func AddToBox(t *testing.T, n *fixture.Node, key any, request string, want int, flags ...string) {
	t.Helper()
	out := n.Run(fmt.Sprintf("call box.Add %s --key %v --timeout 30s %s", request, key, strings.Join(flags, " "))).Output()
	if !strings.HasPrefix(out, fmt.Sprintln(want)) {
		t.Fatalf("key %v through %s: got %q; want %d", key, n.Name, out, want)
	}
}
