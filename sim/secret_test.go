package sim_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func TestSimulatedClientsHaveTheSecretOfTheirNode(t *testing.T) {
	old, next := membership.FormatKey(membership.GenerateKey()), membership.FormatKey(membership.GenerateKey())
	cfg := local(3)
	cfg.Node = func(_ int, c *node.Config) { c.Secret = old }
	testsim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		for _, round := range []string{old, old + " " + next, next + " " + old, next} {
			for i := range c.Len() {
				if err := c.Node(i).SetSecret(round); err != nil {
					t.Fatal(err)
				}
			}
			client, err := c.Client(t.Context(), 0)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := where.Call(t.Context(), client, &whereRequest{}, rpc.Peer("n002")); err != nil {
				t.Error(err)
			}
			c.MustConverge(t, time.Minute)
		}
	})
}
