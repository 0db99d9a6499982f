package limiter

import (
	"fmt"
	"testing"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim"
)

func TestBatchedBucketsMoveWithTheirKeys(t *testing.T) {
	setup := func(_ int, n *node.Node) {
		if err := ServeBatched(n); err != nil {
			t.Error(err)
		}
	}
	sim.Test(t, sim.Config{Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		var requests []Request
		for i := range 3 * users {
			requests = append(requests, Request{Key: fmt.Sprint(i % users), Limit: limit})
		}
		for round, allowed := range []int{3 * users, 2 * users} { // Each user has five tokens.
			for i, r := range Batched.Call(t.Context(), c.Node(2), requests) {
				if r.Err != nil || *r.Reply != (i < allowed) {
					t.Fatalf("round %d, request %d: %+v", round, i, r)
				}
			}
			if err := c.Stop(round); err != nil {
				t.Fatal(err)
			}
		}
	})
}
