package main

import (
	"context"
	"sync"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	replicas = 3
	quorum   = 2 // A read and a write have one replica in common.
)

// Value is the state of one series. The highest version wins, because a replica may get writes in any order.
type Value struct {
	Version uint64 // chosen by the series' writer, such as the time of a sample; 0: never written
	Number  float64
}

var (
	put = rpc.NewMethod[Value, struct{}]("ingester.Put", rpc.Idempotent())
	get = rpc.NewMethod[struct{}, Value]("ingester.Get", rpc.Idempotent())
)

// serve makes n a replica.
func serve(n *node.Node) error {
	var mu sync.Mutex
	values := map[string]Value{}
	put.Handle(n, func(ctx context.Context, v *Value) (*struct{}, error) {
		info, _ := rpc.InfoFrom(ctx)
		mu.Lock()
		defer mu.Unlock()
		if v.Version > values[info.Key()].Version {
			values[info.Key()] = *v
		}
		return nil, nil
	})
	get.Handle(n, func(ctx context.Context, _ *struct{}) (*Value, error) {
		info, _ := rpc.InfoFrom(ctx)
		mu.Lock()
		defer mu.Unlock()
		return new(values[info.Key()]), nil
	})
	return nil
}

// write returns once two replicas have the value. The call to the third goes on.
func write(ctx context.Context, c rpc.Caller, series string, v Value) error {
	_, err := put.Gather(ctx, c, &v, rpc.Owners(series, replicas), rpc.Quorum(quorum))
	return err
}

// read returns the newer value of the first two replicas that answer.
func read(ctx context.Context, c rpc.Caller, series string) (newest Value, err error) {
	results, err := get.Gather(ctx, c, nil, rpc.Owners(series, replicas), rpc.Quorum(quorum))
	if err != nil {
		return Value{}, err
	}
	for _, r := range results {
		if r.Err == nil && r.Reply.Version > newest.Version {
			newest = *r.Reply
		}
	}
	return newest, nil
}
