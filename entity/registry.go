package entity

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/feed"
	"github.com/meshnode/meshnode/rpc"
)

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

	app       *appKind // nil unless an app serves the kind
	declared  atomic.Pointer[declaration]
	feeds     feed.Hub
	takenOver sync.Map // partition → *shard

	active                            atomic.Int64
	created                           atomic.Uint64
	passivated                        atomic.Uint64 // evicted for idleness or to stay within a limit
	rejected                          atomic.Uint64
	shed                              atomic.Uint64
	reruns, deduplicated, stateErrors atomic.Uint64
	chainIDs                          atomic.Uint64 // the last Context.chainID; seeded to differ between processes
}

// declaration holds the options of a kind that change when its app is redeployed. It is immutable.
type declaration struct {
	expire  time.Duration
	methods []entityrpc.Method // sorted by name
}

// declare adds a Go method to the kind's declaration.
func (r *registry) declare(spec *rpc.Spec) {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	d := *r.declared.Load()
	d.methods = append(slices.Clip(d.methods), entityrpc.Method{
		Name: spec.Name()[len(r.name)+1:], Timeout: rpcstate.OfSpec(spec).Policy.Timeout,
		Attempts: rpcstate.OfSpec(spec).Attempts, Backoff: rpcstate.OfSpec(spec).Backoff,
	})
	slices.SortFunc(d.methods, func(a, b entityrpc.Method) int { return strings.Compare(a.Name, b.Name) })
	r.declared.Store(&d)
}

func (r *registry) expiry() time.Duration { return r.declared.Load().expire }

func (r *registry) describe() entityrpc.Kind {
	return entityrpc.Kind{Name: r.name, Durable: r.durable, App: r.app != nil, Methods: r.declared.Load().methods, Active: r.active.Load()}
}

// shard holds the entities of one partition.
type shard struct {
	mu  sync.Mutex
	all map[string]*entity
	// positions has the in-memory entities in all that have published events. Most have not, so it is
	// not a field of entity.
	positions map[string]entityrpc.Position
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

// wall returns the time for schedules with a time of day.
func (r *registry) wall() time.Time {
	if r.durable {
		return r.host.store.Wall()
	}
	return time.Now()
}

// clock returns the time for delays, expiry and call ids.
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
		r.setPositionLocked(sh, e.key, entityrpc.Position{})
		r.active.Add(-1)
	}
}
