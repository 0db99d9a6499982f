//go:build process && linux && long

package chaos

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/membership"
)

// It needs a quiet machine, because a node that refutes a suspicion ends all its epochs.
func TestCrashKeepsMostOfTheCaches(t *testing.T) {
	const nodes = 20
	c := startValues(t, nil, nodes, "-values", "plain")
	time.Sleep(membership.LAN.DetectionTime(nodes + 1)) // An earlier crash would end all epochs.
	before := values.Epochs(t, c.Local)
	c.Node(7).Kill()
	c.AwaitOwners("values")
	c.AwaitConverged()
	misses := values.Misses(t, c.Local, before)
	if t.Log("misses:", misses); misses > len(before)/5 {
		t.Errorf("%d of %d keys miss", misses, len(before))
	}
}
