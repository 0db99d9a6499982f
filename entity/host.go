package entity

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/delivery"
	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/internal/ratelog"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/internal/simulation/faultinject"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Host runs the entities of one node. Every node that serves a kind needs a Host with the same
// methods.
type Host struct {
	node      *node.Node
	backend   store.Store
	store     *storeclient.Client // nil without a backend
	retention time.Duration

	mu  sync.Mutex
	all map[string]*registry
}

// HostOption configures a Host.
type HostOption func(*Host)

// WithStore keeps the host's Durable kinds in s. All nodes of a cluster must use the same storage.
// The node also serves package queue, and delivers timers and durable calls. Close s after the node
// has stopped.
func WithStore(s store.Store) HostOption { return func(h *Host) { h.backend = s } }

// DefaultRetention is the default of Retention.
const DefaultRetention = 24 * time.Hour

// Retention sets how long the store keeps the results of durable calls, and of calls with an
// idempotency key. A retry that arrives later is a new call. It panics if d is less than a minute.
func Retention(d time.Duration) HostOption {
	if d < time.Minute {
		panic(fmt.Sprintf("entity: a retention of %v; want at least a minute", d))
	}
	return func(h *Host) { h.retention = d }
}

// NewHost creates a host for n. Register all methods with it before the node starts. At most one
// host of a node may have a store.
func NewHost(n *node.Node, opts ...HostOption) *Host {
	h := &Host{node: n, retention: DefaultRetention, all: make(map[string]*registry)}
	for _, o := range opts {
		o(h)
	}
	n.Internal().Metrics.Add(h.collect)
	if h.backend != nil {
		h.store = storeclient.New(n.Internal().Lifetime, h.backend, n.Logger())
		n.Internal().Metrics.Add(h.store.Collect)
		delivery.Start(n, h.store, delivery.Config{Retention: h.retention})
	}
	return h
}

// registryOf returns the registry of a kind. On first use it creates the registry and registers the
// kind with the node.
func (h *Host) registryOf(k *kind) *registry {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.all[k.name]; r != nil {
		if r.kind != k {
			panic(fmt.Sprintf("entity: two kinds are called %q", k.name))
		}
		return r
	}
	if k.durable && h.store == nil {
		panic("entity: " + k.name + " is durable, so its host needs the option WithStore")
	}
	hooks := h.node.Internal().Hooks
	r := &registry{kind: k, host: h, shards: make([]atomic.Pointer[shard], h.node.Table().Params().Partitions), start: time.Now(), bugs: hooks.Planted()}
	r.stampID = stamp(rpcspec.ServiceID(h.node.Name()) % stampTick)
	r.log = ratelog.Limit(h.node.Logger(), 5)
	r.chainIDs.Store(rpcspec.ServiceID(h.node.Name()) + uint64(r.start.UnixNano()))
	if r.checked = hooks.TestFailer() != nil; k.check != nil {
		r.checked = *k.check
	}
	if k.durable { // it needs no handoff, because a new owner loads from the store
		k.lister().Handle(h.node, r.list)
		k.inspector().Handle(h.node, r.inspect)
	} else if err := h.node.HandOver(k.name, node.Handover{
		Export: r.export, Import: r.importPartition, Drop: r.drop, Interrupt: r.interrupt,
		InterruptAfter: k.interruptAfter, Takeovers: k.takeovers,
	}); err != nil {
		panic(err.Error())
	}
	r.serveKeys()
	r.serveDelete()
	go r.sweep()
	h.all[k.name] = r
	return r
}

func (h *Host) collect(s *metrics.Sink) {
	h.mu.Lock()
	all := slices.Collect(maps.Values(h.all))
	h.mu.Unlock()
	s.Family("meshnode_entities", "Entities in memory on this node. Steady growth means that idle entities are not evicted.", "kind")
	for _, r := range all {
		s.Gauge(float64(r.active.Load()), r.name)
	}
	for _, f := range []struct {
		name, help string
		value      func(*registry) uint64
	}{
		{"meshnode_entities_created_total", "Entities created or reloaded by a call. A rate far above that of new keys means that entities are evicted too early.", func(r *registry) uint64 { return r.created.Load() }},
		{"meshnode_entities_passivated_total", "Entities evicted for idleness or to stay within a limit. If creations rise at the same rate, evicted entities are being reloaded.", func(r *registry) uint64 { return r.passivated.Load() }},
		{"meshnode_entities_refused_total", "Calls rejected because a mailbox was full or the node reached its entity limit. An increase indicates a hot key or slow handlers.", func(r *registry) uint64 { return r.rejected.Load() }},
		{"meshnode_entities_shed_total", "Calls shed because they could not meet their deadline, or that timed out in a mailbox. An increase indicates a hot key or slow handlers.", func(r *registry) uint64 { return r.shed.Load() }},
		{"meshnode_entities_rollbacks_total", "Calls to durable entities that were rolled back and queued again after a failed commit. A sustained rate means that two nodes serve the same keys, or that the store is failing.", func(r *registry) uint64 { return r.reruns.Load() }},
		{"meshnode_entities_deduplicated_total", "Retried calls that were answered with the stored result of an earlier attempt. It rises when nodes crash.", func(r *registry) uint64 { return r.deduplicated.Load() }},
		{"meshnode_entities_state_errors_total", "Calls rejected because the state is undecodable, or was written by a newer version. Alert on any increase outside a rollout.", func(r *registry) uint64 { return r.stateErrors.Load() }},
	} {
		s.Family(f.name, f.help, "kind")
		for _, r := range all {
			s.Counter(f.value(r), r.name)
		}
	}
}

// registry holds the entities of one kind that are in one node's memory.
//
// Invariant: for an in-memory kind, shards has no entities of partitions whose state is on another
// node. takenOver holds the entities that were called here while their owner was unreachable. Such
// a shard moves to shards unchanged if this node becomes the owner and no member hands off any
// state. For a durable kind, shards is a cache that may be stale, and takenOver is empty.
type registry struct {
	*kind
	host    *Host
	shards  []atomic.Pointer[shard] // by partition; created on first use
	start   time.Time
	stampID stamp          // the low bits of this node's stamps
	log     zerolog.Logger // rate-limited, for messages that calls can trigger
	checked bool           // states are checked after every call; see CheckState
	bugs    faultinject.Bugs

	takenOver sync.Map // partition → *shard

	active                            atomic.Int64
	created                           atomic.Uint64
	passivated                        atomic.Uint64 // evicted for idleness or to stay within a limit
	rejected                          atomic.Uint64
	shed                              atomic.Uint64
	reruns, deduplicated, stateErrors atomic.Uint64
	chainIDs                          atomic.Uint64 // the last Context.chainID; seeded to differ between processes
}

// shard holds the entities of one partition.
type shard struct {
	mu  sync.Mutex
	all map[string]*entity
}

// entity is one object with its mailbox.
//
// Invariant: holder is the running call, and only it accesses state, raw, schema, saved and
// writes. The shard's lock guards the other fields. first and last are the ends of the mailbox,
// a FIFO list.
type entity struct {
	key     string
	state   any    // nil if not loaded, or still encoded in raw
	raw     []byte // the state as received in a handoff; decoded on first use
	saved   uint64 // see writeTracker
	writes  writeTracker
	schema  uint32        // of raw
	timers  *timers       // nil if there are none
	durable *durableState // nil for an in-memory kind; if set, raw, saved, writes, schema and timers are unused

	first, last *waiter
	backlog     *backlog // non-nil while calls are queued, and for a while after one was shed
	queued      int32
	lastUsed    uint32   // when the last call completed, in seconds since registry.start
	holder      *Context // the running call, or nil
}

// evictable reports whether removing the entity from memory disturbs no call and no timer.
func (e *entity) evictable() bool {
	return e.holder == nil && e.timers == nil && (e.durable == nil || e.durable.Len() == 0)
}

// clock returns the time by which the kind's timers fire.
func (r *registry) clock() time.Time {
	if r.durable {
		return r.host.store.Now()
	}
	return time.Now()
}

func (r *registry) now() uint32 { return uint32(time.Since(r.start) / time.Second) }

// shardOf returns the shard for a call. Takeover calls have separate shards.
func (r *registry) shardOf(info *rpc.Info) *shard {
	if !info.Failover {
		return r.shard(info.Partition)
	}
	sh, _ := r.takenOver.LoadOrStore(info.Partition, new(shard))
	return sh.(*shard)
}

func (r *registry) shard(partition uint32) *shard {
	if sh := r.shards[partition].Load(); sh != nil {
		return sh
	}
	r.shards[partition].CompareAndSwap(nil, new(shard))
	return r.shards[partition].Load()
}

func (r *registry) addLocked(sh *shard, e *entity) {
	if sh.all == nil {
		sh.all = make(map[string]*entity)
	}
	sh.all[e.key] = e
	r.active.Add(1)
}

func (r *registry) removeLocked(sh *shard, e *entity) {
	if sh.all[e.key] == e {
		delete(sh.all, e.key)
		r.active.Add(-1)
	}
}
