// Package routing maintains a node's view of the cluster: the members, the ownership table of each
// service, and the connection to each peer. It joins the cluster, announces what the node serves,
// verifies the members' identities, and probes peers that stop answering. It makes no calls for the
// application and serves none.
package routing

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/membership/gossip"
	"github.com/meshnode/meshnode/internal/membership/member"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/internal/observability/ratelog"
	"github.com/meshnode/meshnode/internal/simulation/simhook"
	"github.com/meshnode/meshnode/internal/traffic/balance"
	"github.com/meshnode/meshnode/internal/traffic/outlier"
	"github.com/meshnode/meshnode/internal/transport/mesh"
	"github.com/meshnode/meshnode/internal/transport/portmux"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node/internal/inflight"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// Config configures a Router. Fields without a comment are those of node.Config, with the defaults
// filled in.
type Config struct {
	Name, Zone   string
	Boot         uint64 // identifies this run of the process
	Weight       float64
	Observer     bool
	MinMembers   int
	Table        router.Params
	Profile      membership.Profile
	ProbeTimeout time.Duration
	Connections  int // per peer; 0 means 1
	Outliers     outlier.Config
	TLS          *transport.TLS
	// External marks the router of a client. A client is not a member: it does not call Start, and
	// receives the member list through Apply.
	External bool
	Caller   rpc.Caller // calls other members; required if MinMembers is above 1

	OnResume  func()      // runs after a long pause of the process, before it serves keys again
	OnFailure func(error) // runs if the node has to rejoin its cluster and is refused
	OnRefute  func()      // runs when the node refutes a report that it is suspect or dead; may be nil
	// OnAnswer runs when a member has answered a probe, before calls return to it. It may be nil.
	OnAnswer func(name string)

	Seed  uint64
	Hooks *simhook.Hooks // nil outside the simulator
	Log   zerolog.Logger
	Stats *stats.Stats
}

// Router publishes the views of one node or client. It is safe for concurrent use.
//
// Invariant: view is never nil. Each view is derived from the previous one under viewMu.
type Router struct {
	// Endpoint opens the connections to peers. Set it before any other use of the Router. It is not
	// in Config, because the endpoint calls back into the Router.
	Endpoint *mesh.Endpoint
	Started  time.Time // the origin of Now

	cfg          Config
	log, repeats zerolog.Logger // repeats is rate-limited
	stats        *stats.Stats
	lifecycle
	gossipState
	expectation
	self atomic.Pointer[balance.Node]

	announcedMu sync.Mutex
	announced   announcement
	app         atomic.Pointer[admin.AppStatus] // written under announcedMu; nil: there is no app
	storage     storage
	watchOnce   sync.Once                      // starts watchLinks
	isolation   atomic.Pointer[string]         // why watchLinks finds the node cut off; nil if it is not
	verdict     atomic.Pointer[storageVerdict] // written under announcedMu; nil: nothing is refused

	viewMu sync.Mutex
	views

	departed departures
	journal  journal
	verifier verifier
	health   *outlier.Detector
}

type lifecycle struct {
	ctx               context.Context
	tasks             sync.WaitGroup
	probes            *inflight.Counter
	stopping, stopped atomic.Bool
	paused            atomic.Bool // the process has resumed from a pause and is confirming its membership
}

// gossipState is set by Start. Read its fields only after cluster is not nil.
type gossipState struct {
	cluster    atomic.Pointer[gossip.Cluster]
	onSnapshot func(*member.Snapshot)
	hasSeeds   bool
	knownPeers int    // number of peers stored by an earlier run
	storeName  string // location of the peer store, for messages
}

// views is written under Router.viewMu.
type views struct {
	view        atomic.Pointer[View]
	draft       atomic.Pointer[placements] // precomputed by draftTables; nil: build on view's tables
	history     []adminrpc.TableChange     // oldest first
	subscribers []func(old, next *View)
}

// New returns a router with an empty view. Its background work stops when ctx is done.
func New(ctx context.Context, cfg Config) (*Router, error) {
	table, err := router.New(nil, cfg.Table)
	if err != nil {
		return nil, err
	}
	r := &Router{
		Started: time.Now(), announced: announcement{weight: cfg.Weight},
		cfg: cfg, log: cfg.Log, repeats: ratelog.Limit(cfg.Log, 100), stats: cfg.Stats, health: outlier.New(cfg.Outliers),
	}
	r.ctx, r.probes = ctx, inflight.New()
	r.self.Store(balance.NewNode(cfg.Name, cfg.Zone, cfg.Weight))
	r.health.OnEject(r.onEject)
	nobody := new(member.Snapshot)
	r.view.Store(&View{
		placements: placements{Placement: &Placement{Table: table, Set: balance.NewSet(nil, cfg.Zone)}},
		Members:    nobody, Public: sync.OnceValue(nobody.Public), Peers: map[string]*Peer{}, Changed: make(chan struct{}),
	})
	r.verifier.firstSlots, r.verifier.retrySlots = make(chan struct{}, maxConcurrentVerify), make(chan struct{}, maxConcurrentVerify)
	return r, nil
}

// Start starts gossip, after adding the router's identity and callbacks to cfg. storeName is the
// location of the peer store, for messages. cfg.Events.OnChange, if set, is called until
// MarkStopping.
func (r *Router) Start(cfg gossip.Config, storeName string) (*gossip.Cluster, error) {
	if r.onSnapshot = cfg.Events.OnChange; r.onSnapshot == nil {
		r.onSnapshot = func(*member.Snapshot) {}
	}
	r.hasSeeds, r.knownPeers, r.storeName = len(cfg.Join.Seeds) > 0, len(cfg.Join.KnownPeers), storeName
	cfg.Name, cfg.Profile, cfg.Logger, cfg.RandSeed = r.cfg.Name, r.cfg.Profile, r.log, r.cfg.Seed
	cfg.Meta.Boot, cfg.Meta.Zone, cfg.Meta.Weight, cfg.Meta.State = r.cfg.Boot, r.cfg.Zone, r.cfg.Weight, membership.StateJoining
	cfg.Meta.Params = member.TableParams{Partitions: r.cfg.Table.Partitions, SlackPermille: uint16(r.cfg.Table.SlackPermille)}
	cfg.Identify, cfg.Reach = r.identify, r.askReach
	cfg.Events = gossip.Events{OnChange: r.onMembers, OnSuspect: r.onSuspect, OnRejoin: r.rejoin, OnDamped: r.onDamped, OnPaused: r.SetPaused}
	cfg.Events.OnRefute = r.cfg.OnRefute
	if r.cfg.TLS != nil {
		cfg.Network = portmux.GossipNetwork(r.cfg.TLS, cfg.Network)
	}
	cluster, err := gossip.New(cfg)
	if err != nil {
		return nil, err
	}
	r.cluster.Store(cluster)
	if err := cluster.Start(); err != nil {
		return nil, err
	}
	if r.cfg.TLS != nil {
		r.tasks.Go(r.watchCertificates)
	}
	return cluster, nil
}

// Cluster returns the gossip cluster, or nil before Start.
func (r *Router) Cluster() *gossip.Cluster { return r.cluster.Load() }

// Self returns this node's own load. It is reset when the weight changes.
func (r *Router) Self() *balance.Node { return r.self.Load() }

// View returns the current view.
func (r *Router) View() *View { return r.view.Load() }

// Members returns the members of the current view.
func (r *Router) Members() *member.Snapshot { return r.View().Members }

// Subscribe calls notify for each later view, in order. notify must not block or change the view.
func (r *Router) Subscribe(notify func(old, next *View)) {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	r.subscribers = append(r.subscribers, notify)
}

// TableOf returns the table of a service. It is empty if no member serves it.
func (r *Router) TableOf(service uint64) *router.Table { return r.View().Announced(service) }

// Now returns the time since Started. It is never 0.
func (r *Router) Now() time.Duration { return time.Since(r.Started) + 1 }

// Identity returns this node's identity as a caller.
func (r *Router) Identity() rpc.Identity {
	return rpc.Identity{Name: r.cfg.Name, Member: true, Verified: r.cfg.TLS != nil, Role: rpc.RoleAdmin}
}

// DampedUntil returns when this node's flap damping hold-down expires, or the zero time.
func (r *Router) DampedUntil() time.Time {
	if cluster := r.cluster.Load(); cluster != nil {
		return cluster.DampedUntil()
	}
	return time.Time{}
}

// MarkStopping makes the node report that it is not ready. It still routes.
func (r *Router) MarkStopping() { r.stopping.Store(true) }

// Stopping reports whether MarkStopping was called.
func (r *Router) Stopping() bool { return r.stopping.Load() }

// Wait waits for the router's goroutines. Cancel its context and stop its Cluster first.
func (r *Router) Wait() {
	<-r.probes.Close()
	r.tasks.Wait()
	r.stopped.Store(true)
}

// DefaultProbeTimeout allows for a round trip or two on a busy network.
func DefaultProbeTimeout(p membership.Profile) time.Duration {
	if p == membership.WAN {
		return 500 * time.Millisecond
	}
	return 50 * time.Millisecond
}

// SetPaused stops or resumes the serving of keys, and first runs Config.OnResume if paused is true.
// Membership calls it before and after it confirms that this node is still a member after a pause.
func (r *Router) SetPaused(paused bool) {
	if paused {
		r.cfg.OnResume()
	}
	r.paused.Store(paused)
	r.rebuild()
}
