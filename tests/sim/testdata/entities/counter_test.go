// Package entities has a counter that must survive crashes. The test copies it into a module of its own.
package entities

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/entitytest"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

func TestDurable(t *testing.T) { countThroughCrashes(t, entity.New[int]("counter")) }

// TestInMemory fails, because a crash loses the state.
func TestInMemory(t *testing.T) {
	countThroughCrashes(t, entity.New[int]("counter", entity.InMemory()))
}

func countThroughCrashes(t *testing.T, counters entity.Kind[int]) {
	add := entity.NewMethod[int, int](counters, "Add")
	serve := func(host *entity.Host) {
		add.Handle(host, func(_ *entity.Context, count, amount *int) (*int, error) {
			*count += *amount
			return new(*count), nil
		})
	}
	entitytest.Test(t, sim.Config{Nodes: 3}, serve, func(t *testing.T, c *sim.Cluster) {
		var acknowledged [10]atomic.Int64 // by key
		c.Chaos(t, sim.ChaosConfig{Faults: []sim.Fault{sim.FaultCrash}}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			key := r.IntN(len(acknowledged))
			if _, err := add.Call(ctx, n, fmt.Sprint(key), new(1)); err == nil {
				acknowledged[key].Add(1)
			}
		})
		for key := range acknowledged {
			got, err := add.Call(t.Context(), c.Node(0), fmt.Sprint(key), new(0))
			if err != nil {
				t.Fatal(err)
			}
			if want := int(acknowledged[key].Load()); *got < want {
				t.Fatalf("counter %d has lost additions: got %d, want %d", key, *got, want)
			}
		}
	})
}
