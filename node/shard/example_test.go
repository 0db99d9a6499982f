package shard_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
)

// A group runs one consumer for each queue. Run the same code on every node, and the nodes divide the queues
// among themselves.
func Example() {
	n, err := node.New(node.Config{Name: "a"})
	if err != nil {
		log.Fatal(err)
	}
	events := make(chan string, 2)
	consumers, err := shard.New(n, "consume", func(ctx context.Context, queue string) error {
		events <- "started " + queue
		<-ctx.Done() // The key has moved or was removed, or the node is stopping.
		events <- "stopped " + queue
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}

	startCtx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		log.Fatal(err)
	}
	defer n.Stop(context.Background())

	consumers.Set([]string{"orders"})
	fmt.Println(<-events)
	fmt.Println("running:", consumers.Status().Running)

	consumers.Set(nil)
	fmt.Println(<-events)
	// Output:
	// started orders
	// running: [orders]
	// stopped orders
}
