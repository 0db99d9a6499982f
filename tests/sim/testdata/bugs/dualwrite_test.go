package bugs

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var (
	placeOrder = rpc.NewMethod[uint64, struct{}]("orders.Place")
	broker     = sim.NewDependency("kafka")
)

// shop has the tables of the database, and the topic of the broker.
type shop struct {
	orders, outbox map[uint64]bool
	published      map[uint64]bool
}

// serve stores an order, and then publishes it. The bug: nothing repeats the second write. The fix is an outbox.
func (s *shop) serve(n *node.Node) {
	publish := func(ctx context.Context, order uint64) error {
		if err := broker.Call(ctx, n, func() error { s.published[order] = true; return nil }); err != nil {
			return err
		}
		return transaction(ctx, n, func() { delete(s.outbox, order) })
	}
	placeOrder.Handle(n, func(ctx context.Context, order *uint64) (*struct{}, error) {
		if err := transaction(ctx, n, func() { s.orders[*order], s.outbox[*order] = true, true }); err != nil {
			return nil, err
		}
		return nil, publish(ctx, *order)
	})
	go func() {
		for fixed {
			select {
			case <-time.After(time.Second):
			case <-n.Done():
				return
			}
			var pending []uint64
			_ = transaction(context.Background(), n, func() { pending = slices.Sorted(maps.Keys(s.outbox)) })
			for _, order := range pending {
				if publish(context.Background(), order) != nil {
					break // The next round tries again.
				}
			}
		}
	}()
}

func TestDualWrite(t *testing.T) {
	s := &shop{orders: map[uint64]bool{}, outbox: map[uint64]bool{}, published: map[uint64]bool{}}
	cfg := withDatabase(s.serve)
	cfg.Dependencies = append(cfg.Dependencies, broker)
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		c.Chaos(t, sim.ChaosConfig{}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			_, _ = placeOrder.Call(ctx, n, new(r.Uint64()), rpc.Key(randomKey(r)))
		})
		c.Eventually(t, time.Minute, func() error {
			var orders int
			inspect(t, c, func() { orders = len(s.orders) })
			return broker.Call(t.Context(), c.Node(0), func() error {
				if len(s.published) != orders {
					return fmt.Errorf("%d orders are not published", orders-len(s.published))
				}
				return nil
			})
		})
	})
}
