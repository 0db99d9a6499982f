package main

import (
	"errors"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

func TestLossOfAZoneDelaysNothing(t *testing.T) {
	cfg := sim.Config{CheckMemory: true, Nodes: 6, Zones: []string{"a", "b", "c"}, Setup: func(_ int, n *node.Node) { _ = serve(n) }}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		ctx := t.Context()
		n := c.Node(0)
		if err := writeAll(ctx, n, 2); err != nil {
			t.Fatal(err)
		}
		c.PowerOff(2)
		c.PowerOff(5)
		began := time.Now()
		if err := errors.Join(checkAll(ctx, n, 2), writeAll(ctx, n, 3), writeAll(ctx, n, 1), checkAll(ctx, n, 3)); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("400 calls took %v", took)
		}
	})
}
