package main

import (
	"context"
	"maps"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/entitytest"
	"github.com/meshnode/meshnode/sim"
)

func TestRanksEqualSingleProcessAfterCrash(t *testing.T) {
	entitytest.Test(t, sim.Config{CheckMemory: true}, serve, func(t *testing.T, c *sim.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		graph := randomGraph(100)
		if err := submit(ctx, c.Node(0), graph); err != nil {
			t.Fatal(err)
		}
		if step, err := await(ctx, c.Node(0), 0, 5); err != nil || step.Iteration == iterations {
			t.Fatalf("got %v, %v; want a job in progress", step, err)
		}
		c.PowerOff(0) // the node that created the store and submitted the job
		got, err := collect(ctx, c.Node(1))
		if want := singleProcess(graph); err != nil || !maps.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	})
}
