package entity

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/rpc"
)

// population holds the entities of one kind that are in the memory of one node.
//
// Invariant: parts has the entities of each partition, and nothing of partitions whose state is at
// another node. takenOver has those that were called while the owner of their key was gone. Their
// part comes to parts as it is if this node becomes the owner without getting a state.
type population struct {
	*kind
	host    *Host
	store   Store                  // may be nil
	parts   []atomic.Pointer[part] // nil: nothing yet
	began   time.Time
	stampID stamp          // the low bits of this node's stamps
	log     zerolog.Logger // for lines that calls can cause at any rate
	checked bool           // states are checked after every call; see CheckState

	takenOver sync.Map // partition → *part
	reloads   reloads

	active    atomic.Int64
	created   atomic.Uint64
	passed    atomic.Uint64 // left memory because they were idle or too many
	overflows atomic.Uint64
	shed      atomic.Uint64
	turns     atomic.Uint64 // the last turn id; it starts at a value that other processes do not use
}

// part holds the entities of one partition.
type part struct {
	mu  sync.Mutex
	all map[string]*entity
}

// entity is one object with its mailbox.
//
// Invariant: busy is the call that has the entity, and only that call uses state, raw, version,
// saved, writes and epoch. The part's lock guards the rest. first and last are the calls that wait,
// in their order.
type entity struct {
	key     string
	state   any    // nil: nothing yet, or raw has it
	raw     []byte // the encoded state as it came from another node, until a call needs it
	version uint64 // of the state in the store
	saved   uint64 // hash of the state in the store, or else see writes
	writes  writes
	epoch   uint32  // reloads.epoch when the state came here
	timers  *timers // nil: none

	first, last *waiting
	backlog     *backlog // not nil while calls wait
	waits       int32
	used        uint32   // when the last call ended, in seconds since the population's begin
	busy        *Context // the call that has it; nil: none
}

func (p *population) now() uint32 { return uint32(time.Since(p.began) / time.Second) }

// partOf returns the part that a call belongs to.
func (p *population) partOf(about *rpc.Info) *part {
	if !about.Failover {
		return p.part(about.Partition)
	}
	at, _ := p.takenOver.LoadOrStore(about.Partition, new(part))
	return at.(*part)
}

// part returns the entities of a partition.
func (p *population) part(partition uint32) *part {
	if at := p.parts[partition].Load(); at != nil {
		return at
	}
	p.parts[partition].CompareAndSwap(nil, new(part))
	return p.parts[partition].Load()
}

func (p *population) addLocked(at *part, e *entity) {
	if at.all == nil {
		at.all = make(map[string]*entity)
	}
	at.all[e.key] = e
	p.active.Add(1)
}

func (p *population) removeLocked(at *part, e *entity) {
	if at.all[e.key] == e {
		delete(at.all, e.key)
		p.active.Add(-1)
	}
}
