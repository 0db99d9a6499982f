package entity

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/rpc"
)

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
