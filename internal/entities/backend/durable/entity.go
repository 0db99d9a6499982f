package durable

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/feed"
	"github.com/meshnode/meshnode/internal/entities/mailbox"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// entity implements backend.Entity. It is also the storeclient.Job that commits its pipeline.
//
// Invariant: a pipeline that is not idle holds a pin, and either lingers or is submitted to the store client once.
type entity struct {
	backend *Backend
	key     string
	mailbox mailbox.Mailbox

	// Backend.mu guards these fields.
	pins      int
	element   *list.Element
	idleSince time.Time

	mu          sync.Mutex
	pipeline    pipeline[*pendingRun]
	linger      *time.Timer   // submits the pipeline; nil unless it lingers
	native      bool          // backend.State.Native of the pipeline's head
	cache       any           // left by the run that produced the head
	running     *backend.Call // has begun on the head; nil after a rollback
	awaited     bool          // the latest run has had to wait for the commits
	followed    bool          // see backend.Dedup.Followed; of the latest run in the pipeline
	fresh       bool          // the head was loaded for the running call, so its reads need no version check
	lentBriefly bool
	// hold delays the next commit, after which nextHold replaces it. Both may be nil.
	hold, nextHold *hold
	lent           chan struct{} // closed when the entity's loan ends; nil without one
	// committed is the latest record, for cached reads. Unlike the pipeline, it survives a rollback.
	// checked is when it was last set or a refresh was tried; zero if never.
	committed store.Record
	checked   time.Time
}

// pendingRun is a run in the pipeline.
type pendingRun struct {
	backend.Pending
	ticket *mailbox.Ticket
	events *feed.Batch
}

func (e *entity) Mailbox() *mailbox.Mailbox { return &e.mailbox }

func (e *entity) uncommitted() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pipeline.Len()
}

// idle reports whether this node has seen the outcome of all commits that it has allowed.
func (e *entity) idle() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pipeline.Len() == 0 && e.lent == nil
}

func (e *entity) Begin(c *backend.Call) (backend.Snapshot, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	p := &e.pipeline
	if e.fresh = !p.Loaded() || c.Streamed && p.Len() == 0; e.fresh {
		if e.mailbox.Ahead(&c.Ticket) > 0 { // earlier calls were rolled back after this one got its turn
			return backend.Snapshot{}, backend.ErrStale
		}
		known := e.committed
		e.mu.Unlock() // the pipeline is idle, so no rollback can intervene
		record, err := e.backend.reload(c, known)
		e.mu.Lock()
		if err != nil {
			return backend.Snapshot{}, err
		}
		if !p.Loaded() || record.Version != p.Committed().Version {
			e.native, e.cache = false, nil
		}
		p.Load(record)
		e.committed, e.checked = record, time.Now()
	}
	s := SnapshotOf(p.Head())
	s.Version, s.Cache, s.Tick = p.Committed().Version, e.cache, tickOf(c)
	if s.Collections != nil {
		s.Rows = e.headRows(c)
	}
	s.Native, e.cache, e.running, e.awaited = e.native, nil, c, false
	return s, nil
}

func (e *entity) AwaitCommits(ctx context.Context, c *backend.Call) (store.Version, error) {
	e.mu.Lock()
	if e.running == c && e.pipeline.Len() > 0 {
		last := e.pipeline.Last()
		e.awaited = true
		e.hurryLocked()
		e.mu.Unlock()
		select {
		case <-last.Done:
		case <-ctx.Done():
			return 0, backend.ErrStoreTimeout
		}
		e.mu.Lock()
	}
	defer e.mu.Unlock()
	if e.running != c {
		return 0, backend.ErrStale
	}
	return e.pipeline.Committed().Version, nil
}

func (e *entity) Commit(c *backend.Call, effects *backend.Effects) (*backend.Pending, error) {
	txn := e.backend.transaction(c, effects)
	canceled := c.Err()
	invalid := txn.Validate() // now, or it would fail the calls that are merged with it
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.running != c:
		return nil, backend.ErrStale
	case canceled != nil:
		return nil, canceled
	case invalid != nil:
		return nil, backend.InvalidEffects{Err: rejection(e.backend.idOf(e.key), invalid)}
	case effects.Op != store.Check:
		e.native = effects.State.Native
	}
	e.running, e.cache = nil, effects.Cache
	e.mailbox.Release(&c.Ticket) // under the lock, so that it precedes a rollback
	if e.fresh && isReadOnly(&txn) {
		return nil, nil
	}
	run := &pendingRun{backend.Pending{Done: make(chan struct{})}, &c.Ticket, effects.Events}
	e.followed = effects.Err == nil && c.Followed
	if wasIdle := e.pipeline.Append(run, txn); wasIdle {
		e.backend.pin(e.key)
		e.submitLocked()
	} else if e.linger != nil && e.mailbox.Waiting() == 0 && !e.followed {
		e.hurryLocked()
	}
	return &run.Pending, nil
}

// While lingerQueue calls or a batch of messages wait for their turn, a commit waits up to maxLinger for them. A commit
// for every few calls would take the CPU from the handler, which limits a hot key.
const lingerQueue, maxLinger = 8, 10 * time.Millisecond

func (e *entity) submitLocked() {
	delay := maxLinger
	if e.hold.active() {
		delay = maxHold
	} else if e.awaited || e.mailbox.Waiting() < lingerQueue && !e.followed {
		e.backend.store.Submit(e)
		return
	}
	e.linger = time.AfterFunc(delay, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.flushLocked()
	})
}

// hurryLocked is flushLocked, unless queries hold the commit back.
func (e *entity) hurryLocked() {
	if !e.hold.active() {
		e.flushLocked()
	}
}

// flushLocked submits the pipeline now, if it lingers.
func (e *entity) flushLocked() {
	if e.linger != nil {
		e.linger.Stop()
		e.linger = nil
		e.backend.store.Submit(e)
	}
}

func (e *entity) Close(c *backend.Call) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.running == c {
		e.running = nil
		if e.pipeline.Len() == 0 && !c.RelayAttempted {
			e.pipeline.Abort() // the next call reloads, because a stale state may have caused the failure
		}
	}
	e.mailbox.Leave(&c.Ticket)
	e.backend.unpin(e, e.committed.Version != 0)
}

// Prepare implements storeclient.Job.
func (e *entity) Prepare() (store.Txn, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pipeline.Send(), true
}

// Finish implements storeclient.Job.
func (e *entity) Finish(outcome store.Outcome, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case err != nil:
		e.rollBackLocked(backend.ErrUnknown)
	case outcome.Err == nil:
		e.confirmLocked(outcome.Version)
	case errors.Is(outcome.Err, store.ErrConflict):
		e.rollBackLocked(backend.ErrRolledBack)
	default:
		e.rollBackLocked(rejection(e.backend.idOf(e.key), outcome.Err))
	}
	e.hold, e.nextHold = e.nextHold, nil
	if e.pipeline.Len() > 0 {
		e.submitLocked()
	} else {
		e.backend.unpin(e, e.committed.Version != 0)
	}
}

func (e *entity) confirmLocked(version store.Version) {
	feeds := e.backend.cfg.Feeds
	e.backend.advanceRows(e.pipeline.Sent(), version)
	for _, run := range e.pipeline.Confirm(version) {
		if run.events != nil {
			feeds.Publish(e.key, run.events)
		}
		close(run.Done)
	}
	e.committed, e.checked = e.pipeline.Committed(), time.Now()
	feeds.Advance(e.key, SnapshotOf(e.committed).Position)
}

// rollBackLocked discards all uncommitted runs, and queues their calls again. cause is the error for
// those that were sent to the store; the others only build on them.
func (e *entity) rollBackLocked(cause error) {
	runs, sent := e.pipeline.Abort()
	e.running = nil
	tickets := make([]*mailbox.Ticket, len(runs))
	for i, run := range runs {
		tickets[i], run.Err = run.ticket, backend.ErrRolledBack
		if i < sent {
			run.Err = cause
		}
	}
	e.mailbox.Requeue(tickets...)
	for _, run := range runs {
		close(run.Done)
	}
}

// rejection returns the caller's error for a transaction that the store does not accept.
func rejection(id store.EntityID, cause error) *rpc.Error {
	err := rpc.Errorf(rpc.InvalidArgument, "%s %.128q was not changed: %v", id.Kind, id.Key, cause)
	switch {
	case errors.Is(cause, store.ErrFull):
		err.Code = rpc.Unavailable
	case errors.Is(cause, store.ErrTooLarge):
		err.Code, err.RetryAfter = rpc.ResourceExhausted, rpc.NeverRetry
	case !errors.Is(cause, store.ErrInvalid):
		err.Code = rpc.Internal
	}
	return err
}

// A cached read reloads a record that was last checked more than cacheTTL ago, and waits at most
// refreshTimeout for the store.
const (
	cacheTTL       = time.Second
	refreshTimeout = 100 * time.Millisecond
)

// readCached returns the last committed record that this node knows. It fails only if it knows none.
func (e *entity) readCached(c *backend.Call) (record store.Record, err error) {
	e.mu.Lock()
	known, checked := e.committed, e.checked
	e.mu.Unlock()
	var v store.Value
	switch read := (store.Read{Entity: e.backend.idOf(e.key)}); {
	case checked.IsZero():
		if v, err = e.backend.load(c, read); err != nil {
			return record, err
		}
	case time.Since(checked) > cacheTTL:
		defer addLoadWait(c, time.Now())
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c), refreshTimeout) // it counts for all callers
		defer cancel()
		v, err = e.backend.store.Load(ctx, read)
	default:
		return known, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.checked = time.Now()
	if err == nil && e.committed.Version == known.Version { // else a commit has replaced it
		e.committed = v.Record
	}
	return e.committed, nil
}

// expireCached makes the next cached read ask the store.
func (e *entity) expireCached() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.checked.IsZero() {
		e.checked = time.Now().Add(-2 * cacheTTL)
	}
}
