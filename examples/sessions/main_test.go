package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func setup(_ int, n *node.Node) { serve(n) }

func TestSessionHasOneOwner(t *testing.T) {
	sim.Test(t, sim.Config{Nodes: 3, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		page, owner := "/cart", ""
		for from := range 3 {
			s, err := visit.Call(t.Context(), c.Node(from), "alice", &page)
			if err != nil || len(s.Pages) != from+1 || owner != "" && s.Node != owner {
				t.Fatalf("asked by node %d: %+v, %v", from, s, err)
			}
			owner = s.Node
		}
	})
}

func TestSessionsSurviveGracefulLeave(t *testing.T) {
	sim.Test(t, sim.Config{Nodes: 3, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		page := "/cart"
		visitAll := func(want int) {
			t.Helper()
			for i := range 50 {
				s, err := visit.Call(t.Context(), c.Node(0), fmt.Sprint("user-", i), &page)
				if err != nil || len(s.Pages) != want {
					t.Fatalf("user %d: %+v, %v; want %d pages", i, s, err, want)
				}
			}
		}
		visitAll(1)
		if err := c.Stop(2); err != nil {
			t.Fatal(err)
		}
		visitAll(2)
	})
}

func TestSessionIsLostInCrash(t *testing.T) {
	sim.Test(t, sim.Config{Nodes: 3, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		page := "/cart"
		first, err := visit.Call(t.Context(), c.Node(0), "alice", &page)
		if err != nil {
			t.Fatal(err)
		}
		for i := range c.Len() {
			if c.Node(i).Name() != first.Node {
				continue
			}
			c.Crash(i)
			time.Sleep(100 * time.Millisecond) // of virtual time: its peers notice the closed connections
			s, err := visit.Call(t.Context(), c.Node((i+1)%c.Len()), "alice", &page, rpc.Timeout(time.Minute))
			if err != nil || s.Node == first.Node || len(s.Pages) != 1 {
				t.Errorf("after the crash of %s: %+v, %v", first.Node, s, err)
			}
			return
		}
	})
}
