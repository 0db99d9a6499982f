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
		conn, err := ep.Dial(ctx, addr.String(), "")
		if err != nil {
			return member.Identity{}, ExplainDial(err)
		}
		defer conn.Close()
		peer := conn.Peer()
		return member.Identity{Name: peer.Name, Boot: peer.Boot}, nil
	}
}

// ExplainDial wraps a peer's rejection of a dial in the matching error of package member, such as ErrClusterMismatch.
func ExplainDial(err error) error {
	switch {
	case errors.Is(err, transport.ErrCluster):
		return fmt.Errorf("%w: %w", member.ErrClusterMismatch, err)
	case errors.Is(err, transport.ErrGossipKey):
		return fmt.Errorf("%w: %w", member.ErrGossipKeyMismatch, err)
	case errors.Is(err, transport.ErrVersion):
		return fmt.Errorf("%w: %w", member.ErrProtocolMismatch, err)
	}
	return err
}
