package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

var (
	// meshTyped is an ordinary method: it has no options, so its handler may block.
	meshTyped = rpc.NewMethod[Message, Message]("bench.Typed")

	meshTypedService = service{"meshnode", serveMesh, func(ctx context.Context, with setup, addr string) (Peer, error) {
		n, err := startNode(ctx, with, "client", addr)
		return meshTypedPeer{n}, err
	}}
)

func serveMesh(ctx context.Context, with setup) (addr string, stop func(), err error) {
	n, err := startNode(ctx, with, cmp.Or(with.Name, "server"), with.Seeds...)
	if err != nil {
		return "", nil, err
	}
	return n.Addr().String(), n.Close, nil
}

// startNode starts a node with default settings. The client has no handlers, so it owns no key.
func startNode(ctx context.Context, with setup, name string, seeds ...string) (n *node.Node, err error) {
	cfg := node.Config{Name: name, Cluster: "bench", Secret: with.Secret, Seeds: seeds, Join: node.Join{MinMembers: len(seeds) + 1}}
	if with.CertDir != "" {
		cfg.Gossip.Key = []byte("only on loopback")
		if cfg.TLS, err = transport.NewTLS(transport.TLSConfig{Load: with.credentials(name)}); err != nil {
			return nil, err
		}
	}
	n, err = node.New(cfg)
	if err != nil {
		return nil, err
	}
	if name != "client" {
		meshTyped.Handle(n, func(_ context.Context, req *Message) (*Message, error) { return req, nil })
		servePages(n)
		serveCompute(n)
		serveChecks(n)
		serveWork(n)
	}
	return n, n.Start(ctx)
}

// meshTypedPeer calls the owner of a key. Each caller has its own key.
type meshTypedPeer struct{ *node.Node }

// Caller implements Peer.
func (m meshTypedPeer) Caller(body []byte) func() ([]byte, error) {
	req, key := &Message{Body: body}, fmt.Sprintf("key-%d-%d", body[0], body[len(body)-1])
	return func() ([]byte, error) {
		reply, err := meshTyped.Call(context.Background(), m.Node, req, rpc.Key(key))
		if err != nil {
			return nil, err
		}
		return reply.Body, nil
	}
}

// check is like a request to a rate limiter.
type check struct {
	Key         string
	Hits, Limit int
}

var (
	checkOne = rpc.NewMethod[check, int]("bench.Check", rpc.Idempotent())
	checkAll = rpc.NewBatchMethod[check, int]("bench.CheckAll", func(c *check) string { return c.Key }, rpc.Idempotent())
)

func serveChecks(r rpc.Registrar) {
	checkOne.Handle(r, func(_ context.Context, c *check) (*int, error) { return new(c.Limit - c.Hits), nil })
	checkAll.Handle(r, func(_ context.Context, items []rpc.Item[check]) []rpc.Result[int] {
		results := make([]rpc.Result[int], len(items))
		for i, item := range items {
			results[i].Reply = new(item.Req.Limit - item.Req.Hits)
		}
		return results
	})
}

// computeMethods do a fixed amount of work, however often they are preempted.
var computeMethods = func() (all [10]rpc.Method[int, uint64]) {
	for i := range all {
		all[i] = rpc.NewMethod[int, uint64](fmt.Sprint("bench.Compute", i))
	}
	return all
}()

func serveCompute(r rpc.Registrar) {
	for _, m := range computeMethods {
		m.Handle(r, func(_ context.Context, rounds *int) (*uint64, error) { return new(churn(*rounds)), nil })
	}
}

//go:noinline
func churn(rounds int) (x uint64) {
	for range rounds {
		x = x*6364136223846793005 + 1
	}
	return x
}
