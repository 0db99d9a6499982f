package gossip

import (
	"context"
	"net/netip"

	"github.com/meshnode/meshnode/membership/internal/discovery"
	"github.com/meshnode/meshnode/membership/member"
)

func (c *Cluster) discoveryConfig() discovery.Config {
	cfg := &c.cfg
	return discovery.Config{
		Name: cfg.Name, Cluster: cfg.Cluster, Advertise: cfg.Advertise, Meta: cfg.Meta, Join: cfg.Join,
		Network: cfg.Network, Identify: cfg.Identify, Contact: cfg.Contact, Reach: cfg.Reach, Services: cfg.Services,
		Timing: &c.tune, Logger: cfg.Logger, Rand: c.random(forDiscovery),
		List: c.list, Roster: c.roster, Tombstones: &c.tombstones, Damper: c.damping,
		Hooks: discovery.Hooks{
			HasLeft: c.hasLeft, UDPBlocked: c.udpBlocked, PushPull: c.pushPullNode,
			Announce: c.announce, Sync: c.Sync, Damp: c.damp, Fail: c.fail,
			ResolveDepartures: c.resolveDepartures, OnJoined: c.updates.addJoin, OnRejoin: cfg.Events.OnRejoin,
		},
	}
}

// Join blocks until a seed or known peer has accepted this node and the snapshot contains the
// members found, or until this node has bootstrapped a cluster; see member.JoinConfig. If all
// members found are in StateJoining, it first listens for a running cluster for 2.25 probe
// intervals. Retries continue in the background after ctx is done.
//
// Join fails early if retrying cannot help: with ErrNameTaken, or with the errors of all seeds if
// each is ErrClusterMismatch, ErrGossipKeyMismatch, ErrParamsMismatch, ErrProtocolMismatch or
// ErrLoopback. Without seeds, the known peers count instead. Retries then stop until Join is called
// again.
//
// If ctx is done first, the error wraps ctx.Err() and the errors of the last round. After a failed
// Join, call Stop but not Leave.
func (c *Cluster) Join(ctx context.Context) error {
	switch {
	case !c.running():
		return ErrNotRunning
	case c.hasLeft():
		return ErrLeft
	}
	return c.discovery.Join(ctx)
}

// JoinAddrs tries once to join the process at each address, in the forms of seeds. It succeeds if any of them is in the
// snapshot afterwards, or if all are this node. Otherwise the error wraps those of all addresses. A rejection does not stop this node.
func (c *Cluster) JoinAddrs(ctx context.Context, addrs []string) error {
	switch {
	case !c.running():
		return ErrNotRunning
	case c.hasLeft():
		return ErrLeft
	}
	return c.discovery.JoinAddrs(ctx, addrs)
}

// HadOthers reports whether this node has ever listed another member.
func (c *Cluster) HadOthers() bool { return c.roster.HadOthers(c.cfg.Name) }

// Successor returns a new Cluster with c's configuration that advertises addr, because memberlist cannot change its address.
// The successor is in StateJoining. Stop c before you start the successor. Call this only if c has had no other members.
func (c *Cluster) Successor(addr netip.AddrPort) (*Cluster, error) {
	cfg := c.cfg
	cfg.Advertise = addr
	cfg.Meta = c.own.get()
	cfg.Meta.State = member.StateJoining
	next, err := New(cfg)
	if err == nil { // c may publish one more snapshot, and versions must not repeat.
		next.publish.snap.Store(&member.Snapshot{Version: c.Snapshot().Version + 1, Self: cfg.Name})
	}
	return next, err
}

// Lifetime returns a context that Stop cancels.
func (c *Cluster) Lifetime() context.Context { return c.ctx }

// Joined reports whether this node has joined or bootstrapped a cluster. It stays true when the
// other members disappear, except as described at Events.OnRejoin.
func (c *Cluster) Joined() bool { return c.discovery.Joined() }

// Listening reports whether this node is waiting for gossip from an existing cluster before it
// bootstraps one. That happens if it has no address to try, or has found only joining nodes.
func (c *Cluster) Listening() bool { return c.discovery.Listening() }

// JoinError returns why the latest round of attempts to join has failed, or nil.
func (c *Cluster) JoinError() error { return c.discovery.JoinError() }

// PermanentJoinError returns the part of JoinError that retrying will not fix, such as
// ErrClusterMismatch, or nil. Join keeps retrying as long as other seeds are merely unreachable.
func (c *Cluster) PermanentJoinError() error { return c.discovery.PermanentJoinError() }

// AddCandidate reports that a process of this cluster with the given boot id has answered at addr.
// If gossip does not know the process, for example because it restarted without seeds, this node
// joins it. AddCandidate never blocks, and checks of one address are rate-limited.
func (c *Cluster) AddCandidate(addr netip.AddrPort, boot uint64) {
	c.discovery.AddCandidate(addr, boot)
}

// AnswerReach handles a peer's Config.Reach request. It tests whether the requester answers at
// req.Addr, over the mesh protocol with its name and boot id, and over UDP; with req.Probe, it only
// tests that target by TCP. The caller must verify that the request came from a process named
// req.Name. req.Wait is honored only if the requester is or was a member and is reached.
// AnswerReach takes at most 3 s (LAN), 10 s (WAN) or 1 s (Local). Errors: ErrNotRunning, and
// ErrBadMeta for an invalid name or address.
func (c *Cluster) AnswerReach(ctx context.Context, req member.ReachRequest) (member.ReachReply, error) {
	if !c.running() {
		return member.ReachReply{}, ErrNotRunning
	}
	return c.discovery.AnswerReach(ctx, req)
}
