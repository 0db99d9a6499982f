package durable

import (
	"context"
	"math"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/backend/hold"
	"github.com/meshnode/meshnode/entity/internal/kernel/feed"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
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
	Entity store.EntityID `msgpack:"e"`
	// Record is the latest committed record, or nil if the lender has it already.
	Record *store.Record `msgpack:"r,omitempty"`
	// Stale means that the lender must reload the record. It takes precedence over Record.
	Stale bool `msgpack:"s,omitempty"`
	// Events are the events that were published.
	Events []feed.Batch `msgpack:"p,omitempty"`
	// Emitted are the transient events.
	Emitted [][]byte `msgpack:"t,omitempty"`
	// Keep means that the loan goes on, and is slow from now on.
	Keep bool `msgpack:"k,omitempty"`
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
	e.lent = make(chan struct{})
	e.lentBriefly = !slow
	e.cache = nil
	e.awaitHoldLocked()
	if e.pipeline.Loaded() {
		l.Record = new(e.pipeline.Committed())
	}
	return l, nil
}

// awaitHoldLocked lets the queries of the hold delay a loan as they would delay a commit of this node. It releases the
// lock while it waits.
func (e *entity) awaitHoldLocked() {
	const pollInterval = time.Millisecond
	deadline := time.Now().Add(hold.MaxDelay)
	for e.holds.Active() && time.Now().Before(deadline) {
		e.mu.Unlock()
		pause.Sleep(context.Background(), pollInterval)
		e.mu.Lock()
	}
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

// acquire waits until the loan has the entity's turn, and the commits of all earlier calls have succeeded.
func (l *Lent) acquire(ctx context.Context) error {
	e := l.entity
	ticket := &l.call.Ticket
	queued, err := e.mailbox.Enter(ticket, math.MaxInt) // Borrowers limit their own queues.
	if queued {
		err = e.mailbox.Wait(ticket)
	}
	if err != nil {
		return err
	}

	for {
		e.mu.Lock()
		e.running = &l.call
		e.mu.Unlock()

		_, err := e.AwaitCommits(ctx, &l.call)
		if err == backend.ErrStoreTimeout {
			return err
		}
		if err == nil && e.mailbox.Ahead(ticket) == 0 {
			return nil
		}

		// Earlier calls were rolled back, and must run again first.
		e.mailbox.Requeue(ticket)
		if err := e.mailbox.Wait(ticket); err != nil {
			return err
		}
	}
}

// Settle updates the entity's cache and feed, and ends the loan unless s.Keep is set.
func (l *Lent) Settle(s *Settlement) {
	e := l.entity
	if s.Stale {
		e.expireCached()
	}

	e.mu.Lock()
	e.applySettlementLocked(s)
	e.lentBriefly = false
	if !s.Keep {
		close(e.lent)
		e.lent = nil
		e.running = nil
		e.holds.Advance()
	}
	e.mu.Unlock()

	if !s.Keep {
		e.Close(&l.call)
	}
}

func (e *entity) applySettlementLocked(s *Settlement) {
	feeds := e.backend.cfg.Feeds
	if s.Stale || s.Record != nil || len(s.Emitted)+len(s.Events) > 0 { // A large settlement arrives in parts.
		feeds.Changed(e.key)
	}
	defer feeds.EndVersion(e.key) // A settlement has the events of several transactions.
	for _, event := range s.Emitted {
		feeds.Emit(e.key, event)
	}
	for i := range s.Events {
		feeds.Publish(e.key, &s.Events[i])
	}

	switch {
	case s.Stale:
		e.pipeline.Abort()
	case s.Record != nil:
		record := detach(*s.Record)
		e.pipeline.Load(record)
		e.native = false // Another process may have encoded the state.
		e.rememberLocked(record)
		e.advanceFeedLocked(record.Version == 0)
	}
}

// Size returns an upper bound of the settlement's encoding, in bytes.
func (s *Settlement) Size() int {
	const overhead = 256 // This covers the field names and the numbers of one struct.
	idSize := len(s.Entity.Kind) + len(s.Entity.Key)

	size := overhead + 2*idSize // The record repeats the id.
	size += sizeOfEvents(s.Emitted)
	for _, batch := range s.Events {
		size += overhead + sizeOfEvents(batch.Events)
	}
	if r := s.Record; r != nil {
		size += len(r.State) + len(r.Meta)
		size += len(r.Indexes) * (overhead + store.MaxIndexValue)
	}
	return size
}
