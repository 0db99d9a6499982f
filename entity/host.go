package entity

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/internal/ratelog"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// Host runs the entities of one node. Every node that serves a kind needs a Host with the same
// methods.
type Host struct {
	node *node.Node

	mu  sync.Mutex
	all map[string]*registry
}

// NewHost creates a host for n. Register all methods with it before the node starts.
func NewHost(n *node.Node) *Host {
	h := &Host{node: n, all: make(map[string]*registry)}
	n.Internal().Metrics.Add(h.collect)
	return h
}

// Store persists the kind's entities in s. Call it before the node starts, on every node that
// serves the kind, and with the same backing storage. It panics if it is called twice, or after a
// method of the kind was registered with h.
func (k Kind[S]) Store(h *Host, s Store) {
	h.registryOf(k.kind, s)
}

// registryOf returns the registry of a kind. On first use it creates the registry and registers the
// kind with the node. store may be nil.
func (h *Host) registryOf(k *kind, store Store) *registry {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.all[k.name]; r != nil {
		if r.kind != k {
			panic(fmt.Sprintf("entity: two kinds are called %q", k.name))
		}
		if store != nil {
			panic("entity: call Store of " + k.name + " before any of its methods is registered, and only once")
		}
		return r
	}
	r := &registry{kind: k, host: h, store: store, shards: make([]atomic.Pointer[shard], h.node.Table().Params().Partitions), start: time.Now()}
	r.stampID = stamp(rpcspec.ServiceID(h.node.Name()) % stampTick)
	r.log = ratelog.Limit(h.node.Logger(), 5)
	r.chainIDs.Store(rpcspec.ServiceID(h.node.Name()) + uint64(r.start.UnixNano()))
	if r.checked = h.node.Internal().Hooks.TestFailer() != nil; k.check != nil {
		r.checked = *k.check
	}
	err := h.node.HandOver(k.name, node.Handover{
		Export: r.export, Import: r.importPartition, Drop: r.drop, Interrupt: r.interrupt,
		InterruptAfter: k.interruptAfter, Takeovers: k.takeovers || store != nil,
	})
	if err != nil {
		panic(err.Error())
	}
	r.serveKeys()
	r.serveDelete()
	if store != nil {
		r.serveReload()
	}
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
	} {
		s.Family(f.name, f.help, "kind")
		for _, r := range all {
			s.Counter(f.value(r), r.name)
		}
	}
}

// registry holds one node's in-memory entities of one kind.
//
// Invariant: shards has no entities of partitions whose state is on another node. takenOver holds
// the entities that were called here while their owner was unreachable. Such a shard moves to
// shards unchanged if this node becomes the owner and no member hands off any state.
type registry struct {
	*kind
	host    *Host
	store   Store                   // may be nil
	shards  []atomic.Pointer[shard] // by partition; created on first use
	start   time.Time
	stampID stamp          // the low bits of this node's stamps
	log     zerolog.Logger // rate-limited, for messages that calls can trigger
	checked bool           // states are checked after every call; see CheckState

	takenOver sync.Map // partition → *shard
	reloads   reloader

	active     atomic.Int64
	created    atomic.Uint64
	passivated atomic.Uint64 // evicted for idleness or to stay within a limit
	rejected   atomic.Uint64
	shed       atomic.Uint64
	chainIDs   atomic.Uint64 // the last Context.chainID; seeded to differ between processes
}

// shard holds the entities of one partition.
type shard struct {
	mu  sync.Mutex
	all map[string]*entity
}

// entity is one object with its mailbox.
//
// Invariant: holder is the running call, and only it accesses state, raw, version, saved, writes
// and epoch. The shard's lock guards the other fields. first and last are the ends of the mailbox,
// a FIFO list.
type entity struct {
	key     string
	state   any    // nil if not loaded, or still encoded in raw
	raw     []byte // the state as received in a handoff; decoded on first use
	version uint64 // of the state in the store
	saved   uint64 // hash of the stored state; without a store, see writeTracker
	writes  writeTracker
	epoch   uint32  // reloader.epoch when the state was loaded
	timers  *timers // nil if there are none

	first, last *waiter
	backlog     *backlog // non-nil while calls are queued, and for a while after one was shed
	queued      int32
	lastUsed    uint32   // when the last call completed, in seconds since registry.start
	holder      *Context // the running call, or nil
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
