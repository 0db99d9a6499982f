// Command store writes to the built-in store in a simulation with power failures, and prints every
// event of the network and every commit.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/sim"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func main() {
	runtime.MemProfileRate = 0 // see guest.Main
	ctx, out := context.Background(), bufio.NewWriter(os.Stdout)
	var stores [3]*builtin.Store
	c := must(sim.New(sim.Config{
		Table: router.Params{Partitions: 64},
		Trace: func(e sim.Event) { fmt.Fprintln(out, e) },
		Setup: func(i int, n *node.Node) { stores[i] = must(builtin.Open(n, builtin.Config{Dir: "/data"})) },
	}))
	must(0, c.Start(ctx))
	must(0, stores[0].Init(ctx))
	for i := range 300 {
		victim := i / 100
		if i%100 == 50 {
			c.PowerOff(victim)
		} else if i%100 == 90 {
			must(0, c.Boot(victim))
		}
		change := store.Change{Entity: store.EntityID{Kind: "k", Key: fmt.Sprint(i)}, Op: store.Put, State: make([]byte, 500)}
		if outcomes, err := stores[(victim+1)%3].Commit(ctx, []store.Txn{{Changes: []store.Change{change}}}); err == nil {
			fmt.Fprintln(out, "committed", outcomes)
		}
		time.Sleep(30 * time.Millisecond)
	}
	must(0, out.Flush())
}
