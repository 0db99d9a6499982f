package node_test

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
)

// A callback is notified of the partitions that its node gains and loses.
func ExampleNode_OnOwnership() {
	n, err := node.New(node.Config{
		Name: "a", Cluster: "example-ownership", Profile: membership.Local, Table: router.Params{Partitions: 1 << 10},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	told := make(chan struct{}, 2)
	n.OnOwnership("mesh", func(c node.OwnershipChange) {
		fmt.Printf("gained %d partitions, lost %d\n", len(c.Gained), len(c.Lost))
		told <- struct{}{}
	})
	ctx := context.Background()
	startCtx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := n.Start(startCtx); err != nil {
		fmt.Println(err)
		return
	}
	<-told // wait, or Stop could combine the gain with the loss
	if err := n.Stop(ctx); err != nil {
		fmt.Println(err)
	}
	// Output:
	// gained 1024 partitions, lost 0
	// gained 0 partitions, lost 1024
}
