package bugs

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

var reserve = rpc.NewMethod[uint64, bool]("seats.Reserve")

// serveSeats handles one reservation at a time. The bug: it takes itself for the only node that serves a seat, and so checks
// and writes in two transactions.
func serveSeats(n *node.Node, guests map[string]uint64) {
	turn := make(chan struct{}, 1)
	reserve.Handle(n, func(ctx context.Context, guest *uint64) (*bool, error) {
		select {
		case turn <- struct{}{}:
			defer func() { <-turn }()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		seat := keyOf(ctx)
		var isFree bool
		if err := transaction(ctx, n, func() { isFree = guests[seat] == 0 }); err != nil || !isFree {
			return &isFree, err
		}
		time.Sleep(20 * time.Millisecond) // checks the guest's card
		err := transaction(ctx, n, func() {
			if isFree = !fixed || guests[seat] == 0; isFree {
				guests[seat] = *guest
			}
		})
		return &isFree, err
	})
}

func TestCheckThenAct(t *testing.T) {
	guests := map[string]uint64{}
	sim.Test(t, withDatabase(func(n *node.Node) { serveSeats(n, guests) }), func(t *testing.T, c *sim.Cluster) {
		sold := map[string]bool{}
		c.Chaos(t, sim.ChaosConfig{}, func(ctx context.Context, n *node.Node, r *rand.Rand) {
			seat := fmt.Sprint("seat-", int(c.Now().Seconds()), "-", r.IntN(5)) // Five go on sale each second.
			if granted, err := reserve.Call(ctx, n, new(1+r.Uint64N(1e9)), rpc.Key(seat)); err == nil && *granted {
				locked(func() {
					if sold[seat] {
						t.Errorf("%s is sold twice", seat)
					}
					sold[seat] = true
				})
			}
		})
	})
}
