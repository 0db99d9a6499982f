package membership

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/simulation/faultinject"
	"github.com/meshnode/meshnode/transport"
	"github.com/rs/zerolog"
)

// Config describes this node and how it finds its cluster. New copies it.
type Config struct {
	// Name is the node's name, unique in the cluster. It is 1 to 128 bytes of printable ASCII
	// without spaces and slashes.
	Name string
	// Cluster is the cluster's name: 1 to 128 bytes of printable ASCII without spaces. Every packet
	// and stream starts with it as memberlist's label (byte 244, length, name).
	Cluster string
	// Meta is what this node publishes about itself. Boot is required.
	Meta Meta

	// Network dials connections and resolves names. Required.
	Network transport.Network
	// Packets is the UDP socket on the advertised port. The Cluster reads it from Start to Stop and
	// ends its reads with SetReadDeadline. The caller closes it afterwards. Required.
	Packets net.PacketConn
	// Advertise is the address at which others reach this node's UDP and TCP port. Required. It
	// must not be an unspecified address.
	Advertise netip.AddrPort

	// Join says where the node looks for its cluster, and when it founds one.
	Join JoinConfig
	// Identify asks the process at addr over the mesh protocol for its identity. If the peer
	// refuses because of its cluster, gossip key or protocol version, the error wraps
	// ErrClusterMismatch, ErrGossipKeyMismatch or ErrProtocolMismatch. It must return when ctx
	// ends, which the profile bounds. Required. It is called from several goroutines at once.
	Identify func(ctx context.Context, addr netip.AddrPort) (Identity, error)
	// Reach asks the member at addr over the mesh protocol to test whether it can reach this node
	// at the addresses in the request. The member answers with AnswerReach. A member that does not
	// know this request counts as having reached this node fully. Reach must return when ctx ends.
	// It is called from several goroutines at once. If it is nil, nothing is tested, and a node
	// that nobody can reach is let in.
	Reach func(ctx context.Context, addr netip.AddrPort, req ReachRequest) (ReachReply, error)

	// Profile is LAN if unset.
	Profile Profile
	// GossipKey encrypts gossip: 16, 24 or 32 bytes, or nil for no encryption. The caller must not
	// change the bytes.
	GossipKey []byte
	// Damping is the longest time for which a flapping member should own nothing. See DampedUntil.
	// 0: 5 min. Negative: no damping.
	Damping time.Duration

	// Events are called when something happens to the cluster or to this node's place in it.
	Events Events
	// Logger receives the log. The zero value discards it.
	Logger zerolog.Logger
	// RandSeed makes the order of seeds and the jitter of retries repeatable.
	RandSeed uint64
	// Planted are deliberate faults, for tests of the simulator.
	Planted faultinject.Bugs
}

// JoinConfig says where a node looks for its cluster, and when it founds one. A node with the zero
// value listens for gossip of its cluster for 3 s (LAN), 10 s (WAN) or 0.75 s (Local). Then it
// founds a cluster, which others join.
type JoinConfig struct {
	// Seeds are in the forms of ParseSeed. All nodes may have the same ones, as a node skips its
	// own addresses. A node whose only seed is itself counts as one without seeds. A node whose
	// seeds do not answer keeps trying. A seed refuses nodes with another cluster name, gossip key,
	// protocol version or other table parameters, before anything is exchanged.
	Seeds []string
	// KnownPeers are members from an earlier run of this node, those most likely to be alive first.
	// Unusable ones, and those beyond MaxKnownPeers, are ignored. The node tries them along with
	// the seeds. A node that has any does not found a cluster: it keeps looking until one answers.
	// Nodes that know each other and are all started at once form one cluster. New copies them.
	KnownPeers []KnownPeer
	// Bootstrap makes a node found a cluster if its seeds do not answer in the first round. A node
	// without seeds other than itself founds one at once. Bootstrap is for the first start of a
	// first node. A node that is restarted with it while the others cannot be reached would own all
	// keys a second time. With KnownPeers it has no effect.
	Bootstrap bool
	// FreePort means that the advertised port was free a moment ago and nobody chose it. No member
	// can look for this node there, so the node does not listen for one before it founds a cluster.
	FreePort bool
	// OnHost reports whether an address is one of this host's, at which only this host can answer.
	// Loopback addresses always count as such. It must not block. Nil: only loopback addresses
	// count.
	OnHost func(netip.Addr) bool
}

// Events are functions that a Cluster calls when something happens, never under a lock. They must
// not call Stop. Each may be nil.
type Events struct {
	// OnChange is called with each new snapshot, one at a time and in order. That is 5 to 25 ms
	// after a change, or later with more than 50 members: 100 to 500 ms with 1,000. Of snapshots
	// that follow each other faster, some are skipped, but never the last one.
	OnChange func(*Snapshot)
	// OnSuspect is called with the name of a member that did not answer a probe of this node. It
	// must not block.
	OnSuspect func(name string)
	// OnRejoin is called when a node that founded a cluster, which nobody else has ever joined,
	// finds members of its cluster elsewhere. The node is then in the same state as before Join and
	// looks for them: Joined is false, and Join waits again.
	OnRejoin func()
	// OnDamped is called when DampedUntil has changed. It must not block, and is called from any
	// goroutine.
	OnDamped func()
	// OnPaused is called with true when this process notices that it was paused for so long that
	// others may have given its name away. It is called with false when they count this node in
	// again or cannot be asked. In between, at most some seconds, the node should serve nothing
	// that depends on its place in the cluster. If its name was given away, an error on Failed
	// follows instead. The calls come one at a time.
	OnPaused func(bool)
}

// Identity is what a process answers when asked who it is.
type Identity struct {
	Name string
	Boot uint64
}

// validate returns nil or an ErrConfig. It also fills in the defaults of optional fields.
func (cfg *Config) validate() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: "+format, append([]any{ErrConfig}, args...)...)
	}
	if err := CheckNames(cfg.Name, cfg.Cluster); err != nil {
		return err
	}
	switch {
	case cfg.Network == nil:
		return bad("no Network")
	case cfg.Packets == nil:
		return bad("no Packets")
	case cfg.Identify == nil:
		return bad("no Identify")
	case !validAdvertise(cfg.Advertise):
		return bad("advertised address %v is not a reachable ip:port", cfg.Advertise)
	case cfg.Meta.Boot == 0:
		return bad("no boot id")
	case int(cfg.Profile) >= len(profileNames):
		return bad("unknown profile %d", cfg.Profile)
	}
	cfg.Advertise = netip.AddrPortFrom(cfg.Advertise.Addr().Unmap(), cfg.Advertise.Port())
	if cfg.GossipKey != nil {
		if err := validateKey(cfg.GossipKey); err != nil {
			return bad("%w", err)
		}
	}
	if cfg.Meta.Weight == 0 {
		cfg.Meta.Weight = 1
	}
	return nil
}

// CheckNames checks the names of a node and a cluster. It returns nil, or an ErrConfig that says
// what is wrong.
func CheckNames(node, cluster string) error {
	switch {
	case !validNodeName(node):
		return fmt.Errorf("%w: node name %q is not 1 to %d bytes of printable ASCII without spaces and slashes", ErrConfig, node, wire.MaxName)
	case !wire.ValidName(cluster):
		return fmt.Errorf("%w: cluster name %q is not 1 to %d bytes of printable ASCII without spaces", ErrConfig, cluster, wire.MaxName)
	}
	return nil
}

// CheckZone checks the name of a zone, which is at most MaxZone bytes of printable UTF-8 and may be
// empty. It returns nil, or an ErrConfig that says what is wrong.
func CheckZone(zone string) error {
	if problem := zoneProblem(zone); problem != "" {
		return fmt.Errorf("%w: %s", ErrConfig, problem)
	}
	return nil
}

// validAdvertise reports whether a can be the address at which others reach one process.
func validAdvertise(a netip.AddrPort) bool { return a.Port() != 0 && AddrProblem(a.Addr()) == "" }

// AddrProblem returns why no node can be reached at an address, or "" if one may be. The address
// may be invalid, unspecified, multicast, broadcast or reserved, or have a zone, which means
// something different on every machine.
func AddrProblem(addr netip.Addr) string {
	addr = addr.Unmap()
	switch {
	case !addr.IsValid():
		return "it is no IP address"
	case addr.IsUnspecified():
		return "an unspecified address is nowhere to connect to"
	case addr.IsMulticast():
		return "a multicast address is not one node's"
	case addr == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		return "the broadcast address is not one node's"
	case addr.Is4() && (addr.As4()[0] == 0 || addr.As4()[0] >= 240):
		return "the address is reserved, and no node can have it"
	case addr.Zone() != "":
		return "an IPv6 address with a zone means another thing on every machine"
	}
	return ""
}

// validNodeName reports whether s can name a node. A name without slashes is needed because
// memberlist parses "name/address" and takes what precedes the slash for the name.
func validNodeName(s string) bool { return wire.ValidName(s) && !strings.Contains(s, "/") }
