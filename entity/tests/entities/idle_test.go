//go:build process && linux

package entities

import (
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

// The ballast has 32 MiB. Where it lands in the heap differs between starts, so the test has several nodes.
func TestBallastOfAnIdleNodeIsNotResident(t *testing.T) {
	const nodes = 6
	c := entityfixture.StartCluster(t, nodes, fixture.Config{Flags: []string{"--memory-limit", "1GiB"}})
	for i := range nodes {
		if mib := c.Node(i).ResidentData() >> 10; mib >= 32 {
			t.Errorf("%s has %d MiB of resident data", c.Node(i).Name, mib)
		}
	}
}
