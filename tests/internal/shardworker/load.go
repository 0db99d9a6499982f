//go:build process && linux

package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/meshnode/meshnode/internal/checks/values"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

var putReplica = rpc.NewMethod[int, struct{}]("replica.Put", rpc.Idempotent())

// runLoad writes the number of each round to keys that only this process uses, until stop is done. It exits the process if a
// call fails, or if a key has lost the previous round's value.
func runLoad(stop context.Context, n *node.Node) {
	const keys = 50
	ctx := context.WithoutCancel(stop) // A call in flight must succeed.
	pace := time.NewTicker(5 * time.Millisecond)
	defer pace.Stop()
	for round := 1; ; round++ {
		for i := range keys {
			select {
			case <-stop.Done():
				return
			case <-pace.C:
			}
			key := fmt.Sprint(os.Getpid(), "-", i)
			got, err := values.Get.Call(ctx, n, nil, rpc.Key(key))
			must(err)
			if *got != round-1 {
				log.Fatalf("key %s has the value %d, want %d", key, *got, round-1)
			}
			_, err = values.Set.Call(ctx, n, &round, rpc.Key(key))
			must(err)
			_, err = putReplica.Gather(ctx, n, &round, rpc.Owners(key, 3), rpc.Quorum(2))
			must(err)
		}
		log.Print("checked all values in round ", round)
	}
}
