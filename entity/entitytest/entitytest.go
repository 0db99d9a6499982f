// Package entitytest runs entities and workflows in the simulator, on the built-in store:
//
//	entitytest.Test(t, sim.Config{}, serve, func(t *testing.T, c *sim.Cluster) { ... })
//
// It is no part of package sim, so that a test of plain services compiles neither.
package entitytest

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// startTimeout limits the creation of the store, in virtual time.
const startTimeout = 5 * time.Minute

// Test is sim.Test for entities, including durable ones. Each node opens the built-in store on
// its simulated disk, and f starts once the store accepts writes. The store has three replicas, or
// one if cfg.Nodes is 1 or 2.
//
// serve registers the handlers. It is called before each start of a node, after cfg.Setup. For other
// settings of the store or the host, use sim.Test, and call builtin.Open in cfg.Setup.
func Test(t *testing.T, cfg sim.Config, serve func(*entity.Host), f func(t *testing.T, c *sim.Cluster)) {
	t.Helper()
	storage := builtin.Config{Dir: "store", Replicas: builtin.DefaultReplicas}
	if cfg.Nodes == 1 || cfg.Nodes == 2 {
		storage.Replicas = 1
	}
	setup := cfg.Setup
	cfg.Setup = func(i int, n *node.Node) {
		if setup != nil {
			setup(i, n)
		}
		s, err := builtin.Open(n, storage)
		if err != nil {
			panic(err) // fails this start; see sim.Config.Setup
		}
		serve(entity.NewHost(n, entity.WithStore(s)))
	}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		initStore(t, c)
		f(t, c)
	})
}

// initStore creates the built-in store, and waits until it accepts writes.
func initStore(t *testing.T, c *sim.Cluster) {
	t.Helper()
	n := c.Node(0)
	if _, err := admin.StoreInit.Call(t.Context(), n, nil, rpc.Peer(n.Name()), rpc.Timeout(startTimeout)); err != nil {
		t.Fatalf("entitytest: cannot initialize the store: %v", err)
	}
	c.Eventually(t, startTimeout, func() error {
		status, err := admin.StoreStatus.Call(t.Context(), n, nil, rpc.Peer(n.Name()))
		if err == nil && status.Problem != "" {
			return fmt.Errorf("the store rejects writes: %s", status.Problem)
		}
		return err
	})
}
