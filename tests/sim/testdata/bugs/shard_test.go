package bugs

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/sim"
)

// The bug: a scraper ignores its context, and goes on until its process exits.
func TestShard(t *testing.T) {
	var targets []string
	for i := range 20 {
		targets = append(targets, fmt.Sprint("target-", i))
	}
	scrapers := map[string][]string{} // the nodes that work on each target
	serve := func(n *node.Node) {
		group, err := shard.New(n, "scrape", func(ctx context.Context, target string) error {
			locked(func() { scrapers[target] = append(scrapers[target], n.Name()) })
			defer locked(func() {
				i := slices.Index(scrapers[target], n.Name())
				scrapers[target] = slices.Delete(scrapers[target], i, i+1)
			})
			if fixed {
				<-ctx.Done()
			} else {
				<-n.Done()
			}
			return nil
		})
		must(err)
		group.Set(targets)
	}
	sim.Test(t, fiveNodes(serve), func(t *testing.T, c *sim.Cluster) {
		c.Chaos(t, sim.ChaosConfig{}, nil)
		locked(func() {
			for _, target := range targets {
				if len(scrapers[target]) != 1 {
					t.Errorf("%s is scraped by %v", target, scrapers[target])
				}
			}
		})
	})
}
