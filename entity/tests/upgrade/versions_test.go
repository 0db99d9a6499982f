//go:build process && linux

package upgrade

import (
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

// startVersioned runs version 1 of a Python app in testdata, which has its version in VERSION.
func startVersioned(t *testing.T, size int, store fixture.Store, app string) *fixture.Cluster {
	c := fixture.StartCluster(t, size, fixture.Config{
		HTTP:  true,
		Store: store,
		Flags: []string{"--profile", "lan", "--app-version", "1"},
		Env:   []string{"VERSION=1"},
		App:   []string{"python3", entityfixture.Testdata(app)},
	})
	awaitHealthy(c)
	return c
}

// startVersion2 starts a node that has exited with the app's next version.
func startVersion2(c *fixture.Cluster, n *fixture.Node) {
	n.Flags = append(n.Flags, "--app-version", "2")
	n.Env = []string{"VERSION=2"}
	n.Start()
	awaitHealthy(c)
}

func awaitHealthy(c *fixture.Cluster) {
	c.AwaitConverged()
	for _, n := range c.Nodes() {
		n.Await("health --ready", 0)
	}
	if c.Store.IsBuiltin() {
		c.Node(0).Await("store status", 0, "3 of 3 are healthy")
	}
}
