package simtest

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/entitytest"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func TestDisksKeepTheBuiltinStore(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	add := entity.NewMethod[int, int](entity.New[int]("counter"), "Add")
	setup := func(_ int, n *node.Node) {
		s, err := builtin.Open(n, builtin.Config{Dir: dir})
		if err != nil {
			panic(err)
		}
		add.Handle(entity.NewHost(n, entity.WithStore(s)), func(_ *entity.Context, sum, n *int) (*int, error) {
			*sum += *n
			return sum, nil
		})
	}
	testsim.Test(t, sim.Config{Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		if _, err := admin.StoreInit.Call(t.Context(), c.Node(0), nil, rpc.Peer("n000")); err != nil {
			t.Fatal(err)
		}
		for round, exit := range []func(int){c.Crash, c.PowerOff, func(i int) { _ = c.Stop(i) }, nil} {
			if sum, err := add.Call(t.Context(), c.Node(0), "key", new(1)); err != nil || *sum != round+1 {
				t.Fatalf("round %d: %v, %v", round, sum, err)
			}
			if exit == nil {
				break
			}
			for i := range c.Len() {
				exit(i)
			}
			if err := c.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			c.MustConverge(t, time.Minute)
		}
	})
	if _, err := os.Stat(dir); err == nil {
		t.Error("the store has used the real disk")
	}
}

func TestEntitiesStartsWithAWritableStore(t *testing.T) {
	add := entity.NewMethod[int, int](entity.New[int]("counter"), "Add")
	serve := func(host *entity.Host) {
		add.Handle(host, func(_ *entity.Context, sum, n *int) (*int, error) {
			*sum += *n
			return sum, nil
		})
	}
	for nodes := 1; nodes <= 4; nodes++ {
		setups := 0
		cfg := sim.Config{Nodes: nodes, Setup: func(int, *node.Node) { setups++ }}
		cfg.CheckMemory = true
		entitytest.Test(t, cfg, serve, func(t *testing.T, c *sim.Cluster) {
			if setups != nodes {
				t.Errorf("Setup ran %d times for %d nodes", setups, nodes)
			}
			if nodes >= 3 {
				c.PowerOff(0) // it created the store, which must have its other replicas by now
			}
			if sum, err := add.Call(t.Context(), c.Node(nodes-1), "key", new(1), rpc.Timeout(time.Minute)); err != nil || *sum != 1 {
				t.Errorf("%d nodes: %v, %v", nodes, sum, err)
			}
		})
	}
}
