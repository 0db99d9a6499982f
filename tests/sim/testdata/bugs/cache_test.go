package bugs

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var (
	setPrice = rpc.NewMethod[int, struct{}]("price.Set")
	getPrice = rpc.NewMethod[struct{}, int]("price.Get", rpc.Idempotent())
)

// servePrices is a write-through cache. The bug: it ignores that another node may have written the key.
func servePrices(n *node.Node, database map[string]int) {
	type entry struct {
		price int
		epoch string
	}
	cache := map[string]entry{}
	setPrice.Handle(n, func(ctx context.Context, price *int) (*struct{}, error) {
		info, _ := rpc.InfoFrom(ctx)
		locked(func() {
			database[info.Key()] = *price
			cache[info.Key()] = entry{*price, info.Epoch}
		})
		return nil, nil
	})
	getPrice.Handle(n, func(ctx context.Context, _ *struct{}) (price *int, _ error) {
		info, _ := rpc.InfoFrom(ctx)
		locked(func() {
			if cached, ok := cache[info.Key()]; !ok || fixed && cached.epoch != info.Epoch {
				cache[info.Key()] = entry{database[info.Key()], info.Epoch}
			}
			price = new(cache[info.Key()].price)
		})
		return price, nil
	})
}

func TestCache(t *testing.T) {
	database := map[string]int{}
	var starts atomic.Int64
	sim.Test(t, fiveNodes(func(n *node.Node) { starts.Add(1); servePrices(n, database) }), func(t *testing.T, c *sim.Cluster) {
		c.Chaos(t, sim.ChaosConfig{}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			if key := rpc.Key(fmt.Sprint("item-", r.IntN(300))); r.IntN(5) == 0 {
				_, _ = setPrice.Call(ctx, n, new(r.IntN(1000)), key)
			} else {
				_, _ = getPrice.Call(ctx, n, nil, key)
			}
		})
		if anyExited := int(starts.Load()) > c.Len(); anyExited { // It may have served writes while it was cut off.
			time.Sleep(node.DefaultEpochLifetime)
		}
		for key, want := range database {
			got, err := getPrice.Call(t.Context(), c.Node(0), nil, rpc.Key(key))
			if must(err); *got != want {
				t.Fatalf("%s is stale: %d instead of %d", key, *got, want)
			}
		}
	})
}
