// Package runtime runs entities. Every call takes the same path, whatever serves and stores its kind:
//
//	call → mailbox → handler(state, request) → effects → backend.Commit → reply
//	                 (package entity or app)             (memory or durable)
//
// machine.go decides a call's steps, and call.go performs them. A handler gets a Run, which holds the
// encoded state and collects the effects.
package runtime

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/base/membudget"
	"github.com/meshnode/meshnode/internal/entities/access/usage"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/kernel/backend/durable"
	"github.com/meshnode/meshnode/internal/entities/kernel/loan"
	"github.com/meshnode/meshnode/internal/entities/kernel/relay"
	"github.com/meshnode/meshnode/internal/entities/maintenance/stored"
	"github.com/meshnode/meshnode/internal/entities/messages/delivery"
	"github.com/meshnode/meshnode/internal/entities/messages/pauses"
	"github.com/meshnode/meshnode/internal/entities/realtime/chunks"
	"github.com/meshnode/meshnode/internal/entities/realtime/live"
	"github.com/meshnode/meshnode/internal/entities/search/pages"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/storage/backup"
	"github.com/meshnode/meshnode/internal/storage/monitor"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/internal/traffic/rates"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/store"
)

// DefaultRetention is the default of HostConfig.Retention.
const DefaultRetention = 24 * time.Hour

// HostConfig configures a Host. See the options of entity.NewHost.
type HostConfig struct {
	Store     store.Store // nil if the node serves only in-memory kinds
	IDFile    string
	Retention time.Duration
	Faults    bool

	MaxDowntime time.Duration
	UserStorage int
}

// Host runs the kinds of one node. It is safe for concurrent use.
type Host struct {
	node      *node.Node
	env       Env
	store     *storeclient.Client // nil without a store
	streams   *chunks.Running     // nil without a store
	loans     *loan.Service       // nil without a store
	relays    *relay.Service      // nil without a store
	usage     *usage.Ledger
	watches   *live.Hub // of callers in Go
	outcomes  *live.Cache
	visits    rates.Buckets // see userVisits
	sealer    func() *pages.Sealer
	retention time.Duration
	faults    bool
	byName    sync.Map // kind name → *Kind
	methods   sync.Map // full name → *Method, from Kind.Handle

	mu    sync.Mutex
	kinds []*Kind
}

// NewHost returns a host for n, which must not have started. With a store, n also delivers messages and
// timers, and serves backups.
func NewHost(n *node.Node, env Env, cfg HostConfig) *Host {
	h := &Host{node: n, env: env, retention: cmp.Or(cfg.Retention, DefaultRetention), faults: cfg.Faults}
	h.usage = usage.New(cmp.Or(cfg.UserStorage, usage.DefaultQuota))
	h.watches = live.NewHub(n)
	h.outcomes = live.NewCache(n, int(min(env.Memory.Limit()/64, 256<<20)))
	h.sealer = sync.OnceValue(pages.NewSealer)
	env.Metrics.Add(h.collect)
	if cfg.Store != nil {
		h.useStore(cfg.Store, cfg.IDFile, cmp.Or(cfg.MaxDowntime, storeclient.DefaultMaxDowntime))
	}
	return h
}

// useStore starts the services that only a node with a store has.
func (h *Host) useStore(s store.Store, idFile string, maxDowntime time.Duration) {
	n := h.node
	env := &h.env
	h.store = storeclient.New(env.Lifetime, s, n.Logger())
	env.Metrics.Add(h.store.Collect)
	h.streams = chunks.NewRunning(env.Lifetime, n)
	monitor.Start(env.Lifetime, n, monitor.Config{
		Client:  h.store,
		Backend: s,
		Storage: env.Storage,
		Metrics: env.Metrics,
		Disk:    env.Disk,
		IDFile:  idFile,
		Wall:    env.Wall,
		Retime:  delivery.Retime,

		MaxDowntime: maxDowntime,
	})
	delivery.Start(env.Lifetime, n, delivery.Config{
		Store:     h.store,
		Retention: h.retention,
		Catalog:   env.Catalog,
		Policy:    env.Policy,
		Usage:     h.usage,
		Memory:    env.Memory.Account(membudget.Messages),
		Metrics:   env.Metrics,

		ReportBacklog: env.ReportBacklog,
	})
	pauses.Serve(n, h.pauses(), env.Metrics)
	admin.UserUsage.Handle(n, h.serveUsage)
	env.Metrics.Add(h.collectUsage)
	backup.Serve(n, s, maxDowntime, n.Logger())
	h.loans = loan.Serve(env.Lifetime, n, loan.Config{
		Store:          h.store,
		BackendOf:      func(kind string) *durable.Backend { return durableBackend(h, kind) },
		MaxBody:        env.MaxBody,
		Metrics:        env.Metrics,
		ReportActivity: env.ReportTransactions,
	})
	stored.Serve(n, s, h.store)
	h.relays = relay.Serve(n, h.schemas)
}

// kindOf returns nil if the host does not serve the kind.
func (h *Host) kindOf(name string) *Kind {
	found, _ := h.byName.Load(name)
	k, _ := found.(*Kind)
	return k
}

// durableBackend returns nil unless the kind is durable. Like MemoryBackend, it is no method.
func durableBackend(h *Host, kind string) (b *durable.Backend) {
	if k := h.kindOf(kind); k != nil {
		b, _ = k.backend.(*durable.Backend)
	}
	return b
}

// stats counts the calls of one kind.
type stats struct {
	backend.Stats

	queries             atomic.Uint64
	evaluations         atomic.Uint64
	evaluationsFailed   atomic.Uint64
	resultsReused       atomic.Uint64
	emitted             atomic.Uint64
	rejected            atomic.Uint64
	shed                atomic.Uint64
	faults              atomic.Uint64
	rollbacks           atomic.Uint64
	deduplicated        atomic.Uint64
	relayed             atomic.Uint64
	held                atomic.Uint64
	stateErrors         atomic.Uint64
	rowsWritten         atomic.Uint64
	rowErrors           atomic.Uint64
	denied              atomic.Uint64
	subscriptionsDenied atomic.Uint64
	presenceRejected    atomic.Uint64
}

func (h *Host) collect(s *metrics.Sink) {
	h.mu.Lock()
	all := h.kinds
	h.mu.Unlock()
	s.Family("meshnode_entities", "Entities in memory on this node. Steady growth means that idle entities are not evicted.", "kind")
	for _, k := range all {
		s.Gauge(float64(k.stats.Active.Load()), k.cfg.Name)
	}
	s.Family("meshnode_entities_subscribers", "Subscriptions to the entities of this node.", "kind")
	for _, k := range all {
		subscribers, _ := k.feeds.Stats()
		s.Gauge(float64(subscribers), k.cfg.Name)
	}
	s.Family("meshnode_entities_presence", "Entries in the presence sets of this node's entities.", "kind")
	for _, k := range all {
		s.Gauge(float64(k.rosters.Entries.Load()), k.cfg.Name)
	}
	collectJobs(s, all)
	for _, f := range []struct {
		name, help string
		value      func(*Kind) uint64
	}{
		{"meshnode_entities_created_total", "Entities created or reloaded by a call. A rate far above that of new keys means that entities are evicted too early.", func(k *Kind) uint64 { return k.stats.Created.Load() }},
		{"meshnode_entities_passivated_total", "Entities evicted for idleness or to stay within a limit. If creations rise at the same rate, evicted entities are being reloaded.", func(k *Kind) uint64 { return k.stats.Evicted.Load() }},
		{"meshnode_entities_refused_total", "Calls rejected because a mailbox was full or the node reached its entity limit. An increase indicates a hot key or slow handlers.", func(k *Kind) uint64 { return k.stats.rejected.Load() }},
		{"meshnode_entities_memory_full_total", "Calls refused because they would grow an in-memory entity beyond the node's share for those. Alert on any increase, and raise the memory limit or add nodes.", func(k *Kind) uint64 { return k.stats.MemoryFull.Load() }},
		{"meshnode_entities_shed_total", "Calls shed because they could not meet their deadline, or that timed out in a mailbox. An increase indicates a hot key or slow handlers.", func(k *Kind) uint64 { return k.stats.shed.Load() }},
		{"meshnode_entities_rollbacks_total", "Calls to durable entities that were rolled back and queued again after a failed commit. A sustained rate means that two nodes serve the same keys, or that the store is failing.", func(k *Kind) uint64 { return k.stats.rollbacks.Load() }},
		{"meshnode_entities_faults_injected_total", "Handlers and steps that ran a second time because faults are turned on. It must be 0 in production.", func(k *Kind) uint64 { return k.stats.faults.Load() }},
		{"meshnode_entities_deduplicated_total", "Retried calls that were answered with the stored result of an earlier attempt. It rises when nodes crash.", func(k *Kind) uint64 { return k.stats.deduplicated.Load() }},
		{"meshnode_entities_relayed_total", "Calls that another member has served for this node, because a state has a newer schema, or a rollout holds back this node's. If it rises after a deploy, this node still runs old code.", func(k *Kind) uint64 { return k.stats.relayed.Load() }},
		{"meshnode_entities_migrations_held_total", "Calls that have failed because they would migrate an entity, which a rollout forbids. After an aborted rollout, these are the transactions over a migrated entity and one that is not.", func(k *Kind) uint64 { return k.stats.held.Load() }},
		{"meshnode_entities_state_errors_total", "Calls rejected because the state cannot be encoded, decoded or indexed, or was written by a newer version. Alert on any increase outside a rollout.", func(k *Kind) uint64 { return k.stats.stateErrors.Load() }},
		{"meshnode_entities_queries_total", "Queries served. Unless it is a cached read, each one of a durable kind reads the store.", func(k *Kind) uint64 { return k.stats.queries.Load() }},
		{"meshnode_entities_queries_overtaken_total", "Runs of queries that a commit overtook while they read rows or participants. Their next runs may delay commits, so a high rate slows a hot key.", func(k *Kind) uint64 { return k.stats.Overtaken.Load() }},
		{"meshnode_entities_rows_written_total", "Rows that successful handlers have set, pushed or deleted. Its rate tells how fast collections can grow.", func(k *Kind) uint64 { return k.stats.rowsWritten.Load() }},
		{"meshnode_entities_row_loads_total", "Pages of rows that were not cached, and so were read from the store. Many per call mean that a handler should read one range instead.", func(k *Kind) uint64 { return k.stats.RowLoads.Load() }},
		{"meshnode_entities_row_errors_total", "Operations on collections that exceeded a limit, had an invalid key, or met a row that cannot be decoded. An increase indicates a bug in a handler, or unchecked input.", func(k *Kind) uint64 { return k.stats.rowErrors.Load() }},
		{"meshnode_entities_emitted_total", "Transient events emitted. If gaps rise with it, subscribers cannot keep up.", func(k *Kind) uint64 { return k.stats.emitted.Load() }},
		{"meshnode_entities_presence_rejected_total", "Subscriptions ended by an invalid presence value or a full set. An increase indicates a faulty client or a crowded key.", func(k *Kind) uint64 { return k.stats.presenceRejected.Load() }},
		{"meshnode_entities_denied_total", "Calls refused by Authorize, for their participants or signals, or because the method is internal. A surge indicates probing, or a missing rule.", func(k *Kind) uint64 { return k.stats.denied.Load() }},
		{"meshnode_entities_subscriptions_denied_total", "Subscriptions that Authorize has denied or revoked. A surge indicates probing, or a bug in that query.", func(k *Kind) uint64 { return k.stats.subscriptionsDenied.Load() }},
		{"meshnode_entities_watch_evaluations_total", "Evaluations of watched queries, each for one viewer or for a node's viewers that share it.", func(k *Kind) uint64 { return k.stats.evaluations.Load() }},
		{"meshnode_entities_watch_errors_total", "Evaluations that were refused or have failed. Their viewers get the error.", func(k *Kind) uint64 { return k.stats.evaluationsFailed.Load() }},
		{"meshnode_entities_watch_reused_total", "Evaluations that took the result of another, so that their query did not run.", func(k *Kind) uint64 { return k.stats.resultsReused.Load() }},
		{"meshnode_entities_gaps_total", "Gap notices sent to subscribers. They follow moves, crashes and deletions; a sustained rate indicates slow subscribers.", func(k *Kind) uint64 { _, gaps := k.feeds.Stats(); return gaps }},
	} {
		s.Family(f.name, f.help, "kind")
		for _, k := range all {
			s.Counter(f.value(k), k.cfg.Name)
		}
	}
}
