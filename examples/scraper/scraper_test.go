package main

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

func TestTargetsLeaveAnIsolatedNode(t *testing.T) {
	var fetches [3]atomic.Int64
	setup := func(i int, n *node.Node) {
		if err := serve(n, func(context.Context, string) (string, error) { return fmt.Sprint(fetches[i].Add(1)), nil }); err != nil {
			panic(err)
		}
	}
	sim.Test(t, sim.Config{CheckMemory: true, Setup: setup}, func(t *testing.T, c *sim.Cluster) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		var urls []string
		for i := range 60 {
			urls = append(urls, fmt.Sprint("http://host-", i))
		}
		_, err := configure.Gather(ctx, c.Node(0), &urls, rpc.Quorum(3))
		if err = cmp.Or(err, awaitScrapers(ctx, c.Node(0), urls, 3)); err != nil {
			t.Fatal(err)
		}
		c.Isolate(2)
		if err := awaitScrapers(ctx, c.Node(0), urls, 2); err != nil {
			t.Fatal(err)
		}
		before := fetches[2].Load()
		time.Sleep(time.Minute)
		if more := fetches[2].Load() - before; more > 0 {
			t.Errorf("the isolated node has scraped %d more times", more)
		}
	})
}
