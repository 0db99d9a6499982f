// Package entitydemo is package demo for the examples with entities. Its nodes have a built-in store.
package entitydemo

import (
	"context"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/internal/demo"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// Main is demo.Main for nodes that host entities.
func Main(size int, serve func(*entity.Host), run func(context.Context, *demo.Cluster) error) {
	setup := func(n *node.Node, dir string) (func(), error) {
		store, err := builtin.Open(n, builtin.Config{Dir: dir, Replicas: size})
		if err != nil {
			return nil, err
		}
		serve(entity.NewHost(n, entity.WithStore(store)))
		return store.Close, nil
	}
	demo.MainWithData(size, setup, func(ctx context.Context, c *demo.Cluster) error {
		if _, err := admin.StoreInit.Call(ctx, c, nil, rpc.Peer("n0")); err != nil {
			return err
		}
		return run(ctx, c)
	})
}
