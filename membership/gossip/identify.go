package gossip

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mux"
)

// IdentifyThrough returns an Config.Identify that learns a process's identity from a handshake
// of the transport. Gossip alone cannot tell a silent address from one that rejects this node.
func IdentifyThrough(ep *mux.Endpoint) func(context.Context, netip.AddrPort) (member.Identity, error) {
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

// Dial is mux.Endpoint.Dial, with a rejection wrapped in the matching error of this package,
// such as ErrClusterMismatch.
func Dial(ctx context.Context, ep *mux.Endpoint, addr netip.AddrPort, name string) (*mux.Conn, error) {
	conn, err := ep.Dial(ctx, addr.String(), name)
	switch {
	case errors.Is(err, transport.ErrCluster):
		return nil, fmt.Errorf("%w: %w", member.ErrClusterMismatch, err)
	case errors.Is(err, transport.ErrGossipKey):
		return nil, fmt.Errorf("%w: %w", member.ErrGossipKeyMismatch, err)
	case errors.Is(err, transport.ErrVersion):
		return nil, fmt.Errorf("%w: %w", member.ErrProtocolMismatch, err)
	}
	return conn, err
}
