package durable

import (
	"context"
	"math"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/feed"
	"github.com/meshnode/meshnode/store"
)

// Lent is an entity that a transaction has borrowed.
//
// Invariant: it holds the entity's turn, and the pipeline is idle, until a Settle without Keep.
type Lent struct {
	// Record is what this node had cached when it lent the entity, or nil. Like any cache, it may be stale.
	Record *store.Record

	entity *entity
	call   backend.Call
}

// Settlement tells a lender what was committed to an entity. One with only Entity releases it unchanged.
type Settlement struct {
	Entity  store.EntityID `msgpack:"e"`
	Record  *store.Record  `msgpack:"r,omitempty"` // a committed one; nil if the lender has it
	Stale   bool           `msgpack:"s,omitempty"` // the lender must reload the record
	Events  []feed.Batch   `msgpack:"p,omitempty"`
	Emitted [][]byte       `msgpack:"t,omitempty"`
	Keep    bool           `msgpack:"k,omitempty"` // the loan goes on, and is slow from now on
}

// Lend waits for the entity's turn like a call, and for its pending commits. It never reads the store. It fails
// if ctx is done first, or with backend.ErrTooManyEntities. slow means that the loan may last long.
func (b *Backend) Lend(ctx context.Context, key string, slow bool) (*Lent, error) {
	e := b.pin(key)
	if e == nil {
		return nil, backend.ErrTooManyEntities
	}
	l := &Lent{entity: e}
	l.call.Ticket.Call = ctx
	if err := l.acquire(ctx); err != nil {
		e.Close(&l.call)
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lent, e.lentBriefly, e.cache = make(chan struct{}), !slow, nil
	for end := time.Now().Add(maxHold); e.hold.active() && time.Now().Before(end); { // like a commit of this node
		e.mu.Unlock()
		pause.For(context.Background(), time.Millisecond)
		e.mu.Lock()
	}
	if e.pipeline.Loaded() {
		l.Record = new(e.pipeline.Committed())
	}
	return l, nil
}

// LentBriefly reports whether a loan holds the entity, and is not slow.
func (b *Backend) LentBriefly(key string) bool {
	e := b.peek(key)
	if e == nil {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.lentBriefly
}

func (l *Lent) acquire(ctx context.Context) error {
	e, ticket := l.entity, &l.call.Ticket
	queued, err := e.mailbox.Enter(ticket, math.MaxInt) // borrowers limit their own queues
	if queued {
		err = e.mailbox.Wait(ticket)
	}
	for err == nil {
		e.mu.Lock()
		e.running = &l.call
		e.mu.Unlock()
		if _, err = e.AwaitCommits(ctx, &l.call); err == backend.ErrStoreTimeout || err == nil && e.mailbox.Ahead(ticket) == 0 {
			break
		}
		e.mailbox.Requeue(ticket) // behind the calls that were rolled back
		err = e.mailbox.Wait(ticket)
	}
	return err
}

// Settle updates the entity's cache and feed.
func (l *Lent) Settle(s *Settlement) {
	e, feeds := l.entity, l.entity.backend.cfg.Feeds
	if s.Stale {
		e.expireCached()
	}
	e.mu.Lock()
	for _, event := range s.Emitted {
		feeds.Emit(e.key, event)
	}
	for i := range s.Events {
		feeds.Publish(e.key, &s.Events[i])
	}
	if s.Stale {
		e.pipeline.Abort()
	} else if s.Record != nil {
		e.pipeline.Load(*s.Record)
		e.native, e.committed, e.checked = false, *s.Record, time.Now()
		feeds.Advance(e.key, SnapshotOf(e.committed).Position)
	}
	e.lentBriefly = false
	if !s.Keep {
		close(e.lent)
		e.running, e.lent, e.hold, e.nextHold = nil, nil, e.nextHold, nil
		defer e.Close(&l.call)
	}
	e.mu.Unlock()
}

// Size returns an upper bound of the settlement's encoding, in bytes.
func (s *Settlement) Size() int {
	const overhead = 256
	size := overhead + 2*(len(s.Entity.Kind)+len(s.Entity.Key)) + sizeOfEvents(s.Emitted)
	for _, batch := range s.Events {
		size += overhead + sizeOfEvents(batch.Events)
	}
	if r := s.Record; r != nil {
		size += len(r.State) + len(r.Meta) + len(r.Indexes)*(overhead+store.MaxIndexValue)
	}
	return size
}
