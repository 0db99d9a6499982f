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

var charge = rpc.NewMethod[uint64, struct{}]("card.Charge")

// serveCharges retries when the database fails. The bug: the failed attempt may have charged the card already.
func serveCharges(n *node.Node, charges map[uint64]int) {
	charge.Handle(n, func(ctx context.Context, order *uint64) (_ *struct{}, err error) {
		for range 3 {
			err = transaction(ctx, n, func() {
				if !fixed || charges[*order] == 0 {
					charges[*order]++
				}
			})
			if err == nil {
				break
			}
			time.Sleep(100 * time.Millisecond)
		}
		return nil, err
	})
}

func TestRetry(t *testing.T) {
	charges := map[uint64]int{}
	sim.Test(t, withDatabase(func(n *node.Node) { serveCharges(n, charges) }), func(t *testing.T, c *sim.Cluster) {
		c.Chaos(t, sim.ChaosConfig{}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			_, _ = charge.Call(ctx, n, new(r.Uint64()), rpc.Key(randomKey(r)))
		})
		inspect(t, c, func() {
			for order, times := range charges {
				if times > 1 {
					t.Errorf("order %d is charged %d times", order, times)
					break
				}
			}
		})
	})
}
