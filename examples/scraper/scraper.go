package main

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/shard"
	"github.com/meshnode/meshnode/rpc"
)

const interval = time.Second

// Sample is the latest result for one target.
type Sample struct {
	Body string
	Node string
}

var (
	// configure stands in for service discovery, which tells every node all targets.
	configure = rpc.NewMethod[[]string, struct{}]("scrape.Configure", rpc.Idempotent())
	// latest belongs to the group's service, so a target as its key reaches the node that scrapes it.
	latest = rpc.NewMethod[struct{}, Sample]("scrape.Latest", rpc.Idempotent())
)

// serve makes n scrape its share of the targets.
func serve(n *node.Node, fetch func(ctx context.Context, url string) (string, error)) error {
	var samples sync.Map // url → *Sample
	scrape := func(ctx context.Context, url string) error {
		defer samples.Delete(url)
		for {
			body, err := fetch(ctx, url)
			if err != nil {
				return err // The group starts the function again, after a backoff.
			}
			samples.Store(url, &Sample{Body: body, Node: n.Name()})
			select {
			case <-time.After(interval):
			case <-ctx.Done():
				return nil
			}
		}
	}
	targets, err := shard.New(n, "scrape", scrape, shard.Quorum(2))
	if err != nil {
		return err
	}
	configure.Handle(n, func(_ context.Context, urls *[]string) (*struct{}, error) {
		targets.Set(*urls)
		return nil, nil
	})
	latest.Handle(n, func(ctx context.Context, _ *struct{}) (*Sample, error) {
		info, _ := rpc.InfoFrom(ctx)
		if sample, ok := samples.Load(info.Key()); ok {
			return sample.(*Sample), nil
		}
		return nil, rpc.Errorf(rpc.NotFound, "%s has no sample yet", info.Key())
	})
	return nil
}

// countByNode returns how many targets each node scrapes. It fails if one has no sample.
func countByNode(ctx context.Context, c rpc.Caller, urls []string) (map[string]int, error) {
	counts := map[string]int{}
	for _, url := range urls {
		sample, err := latest.Call(ctx, c, nil, rpc.Key(url))
		if err != nil {
			return nil, err
		}
		counts[sample.Node]++
	}
	return counts, nil
}
