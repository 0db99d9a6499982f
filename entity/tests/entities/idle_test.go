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
	c := entityfixture.StartCluster(t, nodes, fixture.Config{Flags: []string{"--memory-limit", "1GiB"}, Env: []string{"GOMEMLIMIT="}})
	for i := range nodes {
		mib := c.Node(i).ResidentAnon() >> 10
		t.Logf("%s has %d MiB of resident data", c.Node(i).Name, mib)
		if mib >= 32 {
			t.Errorf("the ballast of %s is resident", c.Node(i).Name)
		}
	}
}
