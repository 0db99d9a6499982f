package portmux

import (
	"context"
	"fmt"
	"net"

	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/internal/mtls"
)

// GossipNetwork wraps n so that Dial opens a TLS connection to the gossip handler of another node's
// Port. The peer must have a server certificate from a trusted CA. Its name is not checked.
func GossipNetwork(t *transport.TLS, n transport.Network) transport.Network {
	return &gossipNetwork{n, t}
}

type gossipNetwork struct {
	transport.Network
	tls *transport.TLS
}

func (n *gossipNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	raw, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	tc, err := mtls.Client(ctx, n.tls, raw, mtls.ClientConfig(n.tls, mtls.ProtoGossip))
	if err != nil {
		return nil, fmt.Errorf("gossip with %s: %w", addr, err)
	}
	return tc, nil
}
