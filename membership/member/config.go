package member

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/transport/wire"
)

// JoinConfig specifies how a node finds its cluster, and when it bootstraps a new one. With the
// zero value, a node listens for its cluster's gossip for 3 s (LAN), 10 s (WAN) or 0.75 s (Local),
// and then bootstraps a cluster that others can join.
type JoinConfig struct {
	// Seeds are addresses in the forms that ParseSeed accepts. All nodes can use the same list,
	// because a node skips its own addresses; a node whose only seed is itself has no seeds.
	// Unreachable seeds are retried. A seed rejects a node with a different cluster name, gossip
	// key, protocol version or table parameters before any state is exchanged.
	Seeds []string
	// FindSeeds returns further Seeds for each round. It must return by its deadline, and may be nil.
	FindSeeds func(context.Context) ([]string, error)
	// KnownPeers are members saved by a previous run of this node, most likely to be alive first.
	// They are tried along with the seeds. Invalid entries and those beyond MaxKnownPeers are
	// ignored. A node with known peers does not bootstrap: it retries until it joins. Nodes that
	// know each other and start simultaneously form one cluster. The slice is copied.
	KnownPeers []KnownPeer
	// Bootstrap makes the node start a new cluster if no seed answers in the first round, or
	// immediately if it has no seeds. Use it only for the first start of the first node: a node
	// restarted with it during a partition becomes a second owner of every key. It has no effect if
	// there are KnownPeers.
	Bootstrap bool
	// FreePort means that the advertised port is ephemeral. No existing member can know it, so the
	// node skips listening for a cluster before it bootstraps.
	FreePort bool
	// OnHost reports whether an IP address belongs to this host only. It must not block. Loopback
	// addresses always count as local; if OnHost is nil, no others do.
	OnHost func(netip.Addr) bool
}

// MaxKnownPeers is the maximum number of valid JoinConfig.KnownPeers that a node uses.
const MaxKnownPeers = 256

// CheckNames validates a node name and a cluster name. The error wraps membership.ErrConfig.
func CheckNames(node, cluster string) error {
	switch {
	case !endpoint.ValidName(node):
		return fmt.Errorf("%w: node name %q is not 1 to %d bytes of printable ASCII without spaces and slashes", ErrConfig, node, wire.MaxName)
	case !wire.ValidName(cluster):
		return fmt.Errorf("%w: cluster name %q is not 1 to %d bytes of printable ASCII without spaces", ErrConfig, cluster, wire.MaxName)
	}
	return nil
}

// CheckZone validates a zone name: at most MaxZone bytes of printable UTF-8, possibly empty. The
// error wraps membership.ErrConfig.
func CheckZone(zone string) error {
	if problem := zoneProblem(zone); problem != "" {
		return fmt.Errorf("%w: %s", ErrConfig, problem)
	}
	return nil
}

// KeyID returns a number by which two processes can compare their gossip keys without revealing
// them. It is the first 8 bytes, big endian, of an HMAC-SHA256 under the key. It is 0 without a
// key, and never 0 with one.
func KeyID(gossipKey []byte) uint64 {
	if len(gossipKey) == 0 {
		return 0
	}
	mac := hmac.New(sha256.New, gossipKey)
	mac.Write([]byte("meshnode gossip key id v1"))
	return max(binary.BigEndian.Uint64(mac.Sum(nil)), 1)
}

// AddrProblem returns why addr cannot be a node's address, or "" if it can.
func AddrProblem(addr netip.Addr) string { return endpoint.AddrProblem(addr) }
