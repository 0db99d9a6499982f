package main

import (
	"context"
	"fmt"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

var (
	// meshTyped is an ordinary method: it has no options, so its handler may block.
	meshTyped = rpc.NewMethod[Message, Message]("bench.Typed")

	meshTypedService = service{"meshnode", serveMesh, func(ctx context.Context, addr string) (Peer, error) {
		n, err := startNode(ctx, "client", addr)
		return meshTypedPeer{n}, err
	}}
)

func serveMesh(ctx context.Context) (addr string, stop func(), err error) {
	n, err := startNode(ctx, "server")
	if err != nil {
		return "", nil, err
	}
	return n.Addr().String(), n.Close, nil
}

// startNode starts a node with default settings. Only the first node has handlers, so it owns
// every key.
func startNode(ctx context.Context, name string, seeds ...string) (*node.Node, error) {
	n, err := node.New(node.Config{Name: name, Cluster: "bench", Seeds: seeds, Join: node.Join{MinMembers: len(seeds) + 1}})
	if err != nil {
		return nil, err
	}
	if len(seeds) == 0 {
		meshTyped.Handle(n, func(_ context.Context, req *Message) (*Message, error) { return req, nil })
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
