package sim_test

import (
	"context"
	"fmt"
	"log"
	"testing"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// whoServes returns the name of the node that serves the call.
var whoServes = rpc.NewMethod[string, string]("example.WhoServes", rpc.Idempotent())

// threeNodes is a cluster whose nodes serve whoServes.
var threeNodes = sim.Config{
	Nodes: 3, Seed: 1, Profile: membership.Local, CheckMemory: true,
	Setup: func(_ int, n *node.Node) {
		whoServes.Handle(n, func(context.Context, *string) (*string, error) {
			name := n.Name()
			return &name, nil
		})
	},
}

// ownerOf returns the index of the node that owns a key.
func ownerOf(c *sim.Cluster, key string) int {
	_, owner := c.Node(0).ClusterTable().Lookup(key)
	for i := range c.Len() {
		if c.Node(i).Name() == owner {
			return i
		}
	}
	return -1
}

// survivesCrash is the body of a test. It crashes the owner of a key, and expects an answer from
// the next one at once.
func survivesCrash(t *testing.T, c *sim.Cluster) {
	owner := ownerOf(c, "alice")
	caller := c.Node((owner + 1) % c.Len())
	c.Crash(owner)
	if _, err := whoServes.Call(t.Context(), caller, nil, rpc.Key("alice"), rpc.Timeout(time.Second)); err != nil {
		t.Error(err)
	}
	c.MustConverge(t, time.Minute)
}

// TestSurvivesCrash runs what ExampleTest shows.
func TestSurvivesCrash(t *testing.T) { sim.Test(t, threeNodes, survivesCrash) }

// In a package of your own, this is the one line of a test: func TestSurvivesCrash(t *testing.T).
func ExampleTest() {
	var t *testing.T // from go test
	sim.Test(t, threeNodes, survivesCrash)
}

// The owner of a key crashes. A fallback owner answers, and becomes the owner once the others have
// noticed. Virtual time passes while all goroutines wait.
func ExampleCluster_Crash() {
	err := sim.Run(threeNodes, nil, func() {
		c, err := sim.New(threeNodes)
		if err != nil {
			log.Fatal(err)
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		if err := c.Start(ctx); err != nil {
			log.Fatal(err)
		}
		if _, err := c.WaitConverged(ctx); err != nil {
			log.Fatal(err)
		}
		owner := ownerOf(c, "alice")
		caller := c.Node((owner + 1) % c.Len())
		ask := func() {
			name, err := whoServes.Call(ctx, caller, nil, rpc.Key("alice"))
			if err != nil {
				log.Fatal(err)
			}
			fmt.Println("served by", *name, "of", caller.ClusterTable().Len())
		}
		ask()
		c.Crash(owner)
		ask()
		if _, err := c.WaitConverged(ctx); err != nil {
			log.Fatal(err)
		}
		ask()
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output:
	// served by n001 of 3
	// served by n002 of 3
	// served by n002 of 2
}
