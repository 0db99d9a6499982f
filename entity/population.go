package entity

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// population holds the entities of one kind that are in the memory of one node.
//
// Invariant: parts has the entities of each partition, and nothing of partitions whose state is at
// another node. standing has those that were called while the owner of their key was gone. Their
// part comes to parts as it is if this node becomes the owner without getting a state.
type population struct {
	*kind
	host    *Host
	store   Store                  // may be nil
	parts   []atomic.Pointer[part] // nil: nothing yet
	began   time.Time
	stampID stamp // the low bits of this node's stamps

	standing sync.Map // partition → *part
	reloads  reloads

	active    atomic.Int64
	created   atomic.Uint64
	passed    atomic.Uint64 // left memory because they were idle or too many
	overflows atomic.Uint64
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
	waits       int32
	used        uint32   // when the last call ended, in seconds since the population's begin
	busy        *Context // the call that has it; nil: none
}

// waiting is a call that waits for its turn.
type waiting struct {
	turn chan struct{} // closed when it has come
	call *Context      // nil: it gets no turn, because the entity moves
	next *waiting
}

func (p *population) now() uint32 { return uint32(time.Since(p.began) / time.Second) }

// partOf returns the part that a call belongs to.
func (p *population) partOf(about *rpc.Info) *part {
	if !about.Failover {
		return p.part(about.Partition)
	}
	at, _ := p.standing.LoadOrStore(about.Partition, new(part))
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

// enter waits until it is the turn of a call, and returns the entity. leave ends the turn.
func (p *population) enter(ctx context.Context, at *part, key string, call *Context) (*entity, error) {
	at.mu.Lock()
	e := at.all[key]
	if e == nil {
		if p.active.Load() >= int64(p.most) && !p.displaceLocked(at) {
			at.mu.Unlock()
			p.overflows.Add(1)
			return nil, rpc.Errorf(rpc.ResourceExhausted, "node %s has %d entities of %s, as many as it may", p.host.node.Name(), p.most, p.name)
		}
		e = &entity{key: strings.Clone(key)}
		p.addLocked(at, e)
		p.created.Add(1)
	}
	if e.busy == nil {
		e.busy = call
		at.mu.Unlock()
		return e, nil
	}
	if int(e.waits) >= p.mailbox {
		at.mu.Unlock()
		p.overflows.Add(1)
		return nil, rpc.Errorf(rpc.ResourceExhausted, "%d calls wait for %s %.128q already", p.mailbox, p.name, key).After(100 * time.Millisecond)
	}
	w := &waiting{turn: make(chan struct{}), call: call}
	e.pushLocked(w)
	at.mu.Unlock()
	select {
	case <-w.turn:
	case <-ctx.Done():
	}
	at.mu.Lock()
	turn, dismissed := e.busy == call, w.call == nil
	if !turn && !dismissed {
		e.removeLocked(w)
	}
	at.mu.Unlock()
	switch {
	case dismissed:
		call.about.SetRefused()
		return nil, p.errMoved(key)
	case ctx.Err() == nil:
		return e, nil
	case turn: // it has come at the same time
		p.leave(at, e)
	}
	return nil, ctx.Err()
}

func (p *population) errMoved(key string) error {
	return rpc.Errorf(rpc.Unavailable, "%s %.128q has moved while the call waited", p.name, key)
}

// leave ends the turn of a call. The entity goes to the next call that waits.
func (p *population) leave(at *part, e *entity) {
	at.mu.Lock()
	defer at.mu.Unlock()
	if w := e.first; w != nil {
		e.removeLocked(w)
		e.busy = w.call
		close(w.turn)
		return
	}
	e.busy, e.used = nil, p.now()
	if e.state == nil && e.raw == nil && e.timers == nil {
		p.removeLocked(at, e)
	}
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

func (e *entity) pushLocked(w *waiting) {
	if e.last == nil {
		e.first = w
	} else {
		e.last.next = w
	}
	e.last = w
	e.waits++
}

// removeLocked takes a call out of the mailbox.
func (e *entity) removeLocked(w *waiting) {
	var before *waiting
	for at := e.first; at != nil; before, at = at, at.next {
		if at != w {
			continue
		}
		if before == nil {
			e.first = w.next
		} else {
			before.next = w.next
		}
		if e.last == w {
			e.last = before
		}
		e.waits--
		return
	}
}
