package entity_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// A cart survives its node. Repeating a call with the same idempotency key has no further effect.
func ExampleWithStore() {
	carts := entity.New[Cart]("cart")
	addItem := entity.NewMethod[string, int](carts, "Add")
	clearCart := entity.NewMethod[struct{}, struct{}](carts, "Clear")

	ctx, db := context.Background(), store.NewMemory() // in production, builtin.Open
	for _, order := range []string{"order-17", "order-17", "order-18"} {
		n, err := node.New(node.Config{Name: "a", Cluster: "example-durable"})
		if err != nil {
			log.Fatal(err)
		}
		host := entity.NewHost(n, entity.WithStore(db))
		addItem.Handle(host, func(ctx *entity.Context, cart *Cart, item *string) (*int, error) {
			cart.Items = append(cart.Items, *item)
			return new(len(cart.Items)), clearCart.SetTimer(ctx, "abandoned", entity.After(72*time.Hour), nil)
		})
		clearCart.Handle(host, func(ctx *entity.Context, _ *Cart, _ *struct{}) (*struct{}, error) {
			ctx.Delete()
			return nil, nil
		})
		startCtx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		if err := n.Start(startCtx); err != nil {
			log.Fatal(err)
		}
		count, err := addItem.Call(ctx, n, "alice", new("tea"), rpc.IdempotencyKey(order))
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(order, *count)
		n.Close() // like a crash
	}
	// Output:
	// order-17 1
	// order-17 1
	// order-18 2
}
