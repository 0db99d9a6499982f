package bugs

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// The bug: an increment is marked idempotent, so the mesh repeats it when a reply is lost.
func TestCounter(t *testing.T) {
	var options []rpc.MethodOption
	if !fixed {
		options = append(options, rpc.Idempotent())
	}
	increment := rpc.NewMethod[struct{}, struct{}]("counter.Increment", options...)
	database := map[string]int{}
	serve := func(n *node.Node) {
		increment.Handle(n, func(ctx context.Context, _ *struct{}) (*struct{}, error) {
			info, _ := rpc.InfoFrom(ctx)
			locked(func() { database[info.Key()]++ })
			time.Sleep(5 * time.Millisecond) // for the database's reply
			return nil, nil
		})
	}
	sim.Test(t, fiveNodes(serve), func(t *testing.T, c *sim.Cluster) {
		calls := map[string]int{}
		c.Chaos(t, sim.ChaosConfig{}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			key := randomKey(r)
			if _, err := increment.Call(ctx, n, nil, rpc.Key(key)); err == nil || !rpc.NotExecuted(err) {
				locked(func() { calls[key]++ })
			}
		})
		t.Logf("%d keys", len(calls))
		for key, count := range database {
			if count > calls[key] {
				t.Fatalf("%s has counted %d in %d calls", key, count, calls[key])
			}
		}
	})
}
