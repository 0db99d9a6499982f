package sim_test

import (
	"testing"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

func TestKeptNodesAreNoLeak(t *testing.T) {
	var kept []*node.Node
	cfg := local(1)
	cfg.Setup = func(_ int, n *node.Node) { kept = append(kept, n) }
	sim.Test(t, cfg, func(*testing.T, *sim.Cluster) {})
	if len(kept) != 1 || kept[0].Name() != "n000" {
		t.Errorf("kept %v", kept)
	}
}
