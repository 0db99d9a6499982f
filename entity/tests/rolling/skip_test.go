//go:build process && linux

package rolling

import (
	"strings"
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

func TestUpgradeSkipsNoRelease(t *testing.T) {
	c := fixture.StartCluster(t, 2, fixture.Config{Binary: fixture.Checkout(t, fixture.Release04) + "/meshnode"})
	r := fixture.Execute(t, fixture.Meshnode(t), "run", "--name", "new", "--bind", "127.0.0.1:0", "--profile", "local", "--join", c.Node(0).Addr)
	if r.Status == 0 || !strings.Contains(r.Stderr, "upgrade all nodes to 0.5 first") {
		t.Errorf("status %d: %s", r.Status, r.Stderr)
	}
	c.AwaitConverged()
}
