package gossip

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership/internal/endpoint"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/connlimit"
)

// Config configures a member that shares its port with other protocols. See New.
type Config struct {
	// Name is the node's name, unique in the cluster. It is 1 to 128 bytes of printable ASCII
	// without spaces and slashes.
	Name string
	// Cluster is the cluster's name: 1 to 128 bytes of printable ASCII without spaces. Every packet
	// and stream starts with it as memberlist's label (byte 244, length, name).
	Cluster string
	// Meta is this node's initial metadata. Boot is required.
	Meta member.Meta

	// Network dials connections and resolves names. Required.
	Network transport.Network
	// Packets is the UDP socket on the advertised port. The Cluster reads it from Start to Stop and
	// interrupts its reads with SetReadDeadline. The caller closes it afterwards. Required.
	Packets net.PacketConn
	// Advertise is the address at which others reach this node's UDP and TCP port. Required. It
	// must not be an unspecified address.
	Advertise netip.AddrPort

	Join member.JoinConfig
	// Identify asks the process at addr over the mesh protocol for its identity. If the peer
	// refuses because of its cluster, gossip key or protocol version, the error wraps
	// ErrClusterMismatch, ErrGossipKeyMismatch or ErrProtocolMismatch. It is called concurrently,
	// and must return when ctx is done. Required.
	Identify func(ctx context.Context, addr netip.AddrPort) (member.Identity, error)
	// Contact is Identify for an address at which a certain process is expected. It may use a connection that it has
	// dialed before, if that passes a ping. If it is nil, Identify is used.
	Contact func(ctx context.Context, expected member.Identity, addr netip.AddrPort) (member.Identity, error)
	// Reach sends req over the mesh protocol to the member at addr, which handles it with
	// AnswerReach. If the member does not support the request, Reach should report ReachOK. It is
	// called concurrently, and must return when ctx is done. If it is nil, reachability is not
	// tested and unreachable nodes can join.
	Reach func(ctx context.Context, addr netip.AddrPort, req member.ReachRequest) (member.ReachReply, error)
	// Services returns what this node will serve once it has joined. The only server of a service may join even if it
	// reaches few members. It may be nil.
	Services func() member.Services

	Profile Profile
	// GossipKey encrypts gossip: 16, 24 or 32 bytes, or nil for no encryption. The caller must not
	// change the bytes. Cluster.SetKeys adds a second key.
	GossipKey []byte
	// Budget limits inbound connections across a node's listeners. It may be nil.
	Budget *connlimit.Budget
	// Damping is the longest hold-down for a flapping member; see DampedUntil. Zero means 5
	// minutes, and a negative value disables damping.
	Damping time.Duration

	Events Events
	Logger zerolog.Logger
	// RandSeed makes the order of seeds and the jitter of retries repeatable.
	RandSeed uint64
}

// Events holds optional callbacks. They must not call Stop.
type Events struct {
	// OnChange is called with each new snapshot, serially and in order. Changes are batched for 5
	// to 25 ms, or longer above 50 members: 100 to 500 ms at 1,000. Intermediate states may be
	// skipped, but never the latest.
	OnChange func(*member.Snapshot)
	// OnSuspect is called with the name of a member that has failed one of this node's probes. It
	// must not block.
	OnSuspect func(name string)
	// OnAck is called when a member has answered one of this node's probes directly. It must not block.
	OnAck func(name string, roundTrip time.Duration)
	// OnReconnect is called when this node refutes a report that it is suspect or dead, or reaches a bridge, after it has heard
	// no member for longer than Profile.MaxPause. The others may have removed it meanwhile. It must not block.
	OnReconnect func()
	// OnDatagram is called with what a peer has passed to SendDatagram. It must neither block nor retain the bytes.
	OnDatagram func([]byte)
	// OnLoss is called after each change of this node's Meta.LossPercent, with whether that is above 0. Calls are serial.
	OnLoss func(isLossy bool)
	// OnRejoin is called when a node that bootstrapped a cluster, which no other node has joined,
	// discovers an existing cluster. The node returns to joining: Joined is false, and Join blocks
	// again.
	OnRejoin func()
	// OnDamped is called when DampedUntil has changed. It must not block, and is called from any
	// goroutine.
	OnDamped func()
	// OnPaused is called with true when a joined node with other members detects a pause long
	// enough to have got it declared dead and replaced. It is called with false once the other
	// members list it as live again, or cannot be reached. In between, the node should not serve
	// anything that depends on its membership. If it was replaced, an error on Failed follows
	// instead of the second call. Calls are serial.
	OnPaused func(bool)
}

// validate fills in defaults and returns an ErrConfig if cfg is invalid. swim.New checks the key.
func (cfg *Config) validate() error {
	if err := member.CheckNames(cfg.Name, cfg.Cluster); err != nil {
		return err
	}
	switch {
	case !endpoint.ValidAddr(cfg.Advertise):
		return fmt.Errorf("%w: advertised address %v is not a reachable ip:port", member.ErrConfig, cfg.Advertise)
	case cfg.Meta.Boot == 0:
		return fmt.Errorf("%w: no boot id", member.ErrConfig)
	case cfg.Profile > Local:
		return fmt.Errorf("%w: unknown profile %d", member.ErrConfig, cfg.Profile)
	}
	cfg.Advertise = endpoint.Unmap(cfg.Advertise)
	cfg.Meta.Weight = cmp.Or(cfg.Meta.Weight, 1)
	return nil
}
