package entity_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/node"
)

// Cart is the state of one entity.
type Cart struct {
	Items []string `json:"items"`
}

var (
	carts   = entity.New[Cart]("cart", entity.InMemory())
	addItem = entity.NewMethod[string, int](carts, "Add")
)

// Each customer has a cart of their own. Its handler locks nothing.
func Example() {
	ctx := context.Background()
	n, err := node.New(node.Config{Name: "a", Cluster: "example-carts"})
	if err != nil {
		log.Fatal(err)
	}
	host := entity.NewHost(n)
	addItem.Handle(host, func(_ *entity.Context, cart *Cart, item *string) (*int, error) {
		cart.Items = append(cart.Items, *item)
		count := len(cart.Items)
		return &count, nil
	})
	startCtx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		log.Fatal(err)
	}
	defer n.Close()

	for _, order := range [][2]string{{"alice", "tea"}, {"bob", "milk"}, {"alice", "honey"}} {
		count, err := addItem.Call(ctx, n, order[0], &order[1])
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(order[0], *count)
	}
	// Output:
	// alice 1
	// bob 1
	// alice 2
}
