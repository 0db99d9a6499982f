// Package discovery finds this node's cluster and keeps the node connected to it.
//
// SWIM only maintains a cluster whose members already know each other. This package does the rest:
//
//   - It joins through seeds and known peers, and decides when to bootstrap a new cluster.
//   - Before a join, it checks that the peer is compatible, reachable and in the same cluster.
//   - It heals partitions and brings back restarted members that have no seeds.
//   - It resolves conflicts between two processes with the same name.
//
// A process is one run of a node, identified by its boot id. A peer lists a member if the member is
// in the peer's memberlist state.
package discovery

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/membership/internal/damping"
	"github.com/meshnode/meshnode/membership/internal/roster"
	"github.com/meshnode/meshnode/membership/internal/swim"
	"github.com/meshnode/meshnode/membership/internal/throttle"
	"github.com/meshnode/meshnode/membership/internal/timing"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
)

// LargeCluster is the member count above which a node sends metadata changes directly to only one
// member, uses one push/pull to spread a join or leave, and stops probing absent peers.
const LargeCluster = 64

// Config configures a Controller. Fields that gossip.Config also has mean the same here.
type Config struct {
	Name      string
	Cluster   string
	Advertise netip.AddrPort
	Meta      member.Meta // only Boot, Protocol and Params are used
	Join      member.JoinConfig
	Network   transport.Network
	Identify  func(context.Context, netip.AddrPort) (member.Identity, error)
	Contact   func(context.Context, member.Identity, netip.AddrPort) (member.Identity, error)
	Reach     func(context.Context, netip.AddrPort, member.ReachRequest) (member.ReachReply, error)
	Services  func() member.Services
	Timing    *timing.Config
	Logger    zerolog.Logger
	Rand      *rand.Rand // owned by the Controller

	List       *swim.List
	Roster     *roster.Roster
	Tombstones *roster.Tombstones
	Damper     *damping.Damper
	Hooks      Hooks
}

// Hooks connect a Controller to its owner. All but OnRejoin are required.
type Hooks struct {
	HasLeft    func() bool                 // reports whether this node has started to leave
	UDPBlocked func() bool                 // reports whether any member is reachable only by TCP
	PushPull   func(member.Info) bool      // exchanges state with a member and reports success
	Announce   func()                      // gossips this node's metadata with a new incarnation
	Sync       func(context.Context) error // publishes a snapshot of the roster
	Damp       func(time.Duration)         // applies a hold-down that a peer has requested
	Fail       func(error)                 // reports an error for which this node must stop
	// ResolveDepartures records in the roster which departed members died and which left.
	ResolveDepartures func(context.Context)

	OnJoined func(contact member.Identity) // called after each join through a peer
	OnRejoin func()                        // see gossip.Events.OnRejoin
}

// Controller runs discovery for one node. Its methods are safe for concurrent use.
type Controller struct {
	cfg        Config
	tune       *timing.Config
	log        *throttle.Logger
	hooks      Hooks
	list       *swim.List
	roster     *roster.Roster
	tombstones *roster.Tombstones
	damping    *damping.Damper

	join       joiner
	candidates candidates
	merges     mergeDetector
	conflicts  chan conflict
	replacing  atomic.Int32 // calls of replaceMember in progress
	reachLimit *reachLimiter

	ctx   context.Context
	tasks sync.WaitGroup
}

// New returns a Controller that runs from Start until ctx is canceled. The error is ErrSeed.
func New(ctx context.Context, cfg Config) (*Controller, error) {
	c := &Controller{
		cfg: cfg, tune: cfg.Timing, log: throttle.NewLogger(cfg.Logger), hooks: cfg.Hooks, ctx: ctx,
		list: cfg.List, roster: cfg.Roster, tombstones: cfg.Tombstones, damping: cfg.Damper,
		join: joiner{wake: make(chan struct{}, 1), known: usablePeers(&cfg), waiters: map[chan error]struct{}{}},
		candidates: candidates{
			queue:      make(chan candidate, candidateBacklog),
			recent:     throttle.Throttle{Period: 4 * cfg.Timing.ProbeInterval},
			foreignLog: throttle.Throttle{Period: foreignLogPeriod},
		},
		conflicts:  make(chan conflict, conflictBacklog),
		reachLimit: newReachLimiter(),
	}
	var err error
	if c.join.seeds, err = parseSeeds(cfg.Join.Seeds); err != nil {
		return nil, err
	}
	return c, nil
}

// Start starts the background goroutines. The search for the cluster begins with the first Join.
func (c *Controller) Start() {
	c.tasks.Go(c.conflictLoop)
	c.tasks.Go(c.discoveryLoop)
	c.tasks.Go(c.candidateLoop)
}

// Wait waits for the background goroutines to exit after the context of New was canceled.
func (c *Controller) Wait() { c.tasks.Wait() }
