package membership

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
)

// IdentifyThrough returns an EmbedConfig.Identify that learns a process's identity from a handshake
// of the transport. Gossip alone cannot tell a silent address from one that rejects this node.
//
// Unstable: it serves package node.
func IdentifyThrough(ep *transport.Endpoint) func(context.Context, netip.AddrPort) (member.Identity, error) {
	return func(ctx context.Context, addr netip.AddrPort) (member.Identity, error) {
		conn, err := Dial(ctx, ep, addr, "")
		if err != nil {
			return member.Identity{}, err
		}
		defer conn.Close()
		peer := conn.Peer()
		return member.Identity{Name: peer.Name, Boot: peer.Boot}, nil
	}
}

// Dial is transport.Endpoint.Dial, with a rejection wrapped in the matching error of this package,
// such as ErrClusterMismatch.
//
// Unstable: it serves package node.
func Dial(ctx context.Context, ep *transport.Endpoint, addr netip.AddrPort, name string) (*transport.Conn, error) {
	conn, err := ep.Dial(ctx, addr.String(), name)
	switch {
	case errors.Is(err, transport.ErrCluster):
		return nil, fmt.Errorf("%w: %w", ErrClusterMismatch, err)
	case errors.Is(err, transport.ErrGossipKey):
		return nil, fmt.Errorf("%w: %w", ErrGossipKeyMismatch, err)
	case errors.Is(err, transport.ErrVersion):
		return nil, fmt.Errorf("%w: %w", ErrProtocolMismatch, err)
	}
	return conn, err
}
