package rpc_test

import (
	"context"
	"fmt"
	"log"
	"sync"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

type Limit struct {
	Key  string
	Hits int
}

var check = rpc.NewBatchMethod[Limit, bool]("limits.Check", func(l *Limit) string { return l.Key })

func ExampleBatchMethod() {
	ctx := context.Background()
	var mu sync.Mutex
	hits := map[string]int{}
	n := start(node.Config{Name: "a"}, func(n *node.Node) {
		check.Handle(n, func(_ context.Context, items []rpc.Item[Limit]) []rpc.Result[bool] {
			mu.Lock()
			defer mu.Unlock()
			results := make([]rpc.Result[bool], len(items))
			for i, item := range items {
				hits[item.Key] += item.Req.Hits
				results[i].Reply = new(hits[item.Key] <= 3)
			}
			return results
		})
	})
	defer n.Close()

	for _, result := range check.Call(ctx, n, []Limit{{"alice", 2}, {"bob", 1}, {"alice", 2}}) {
		if result.Err != nil {
			log.Fatal(result.Err)
		}
		fmt.Println(*result.Reply)
	}
	// Output:
	// true
	// true
	// false
}
