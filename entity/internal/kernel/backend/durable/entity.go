package durable

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/backend/hold"
	"github.com/meshnode/meshnode/entity/internal/kernel/feed"
	"github.com/meshnode/meshnode/entity/internal/kernel/mailbox"
	"github.com/meshnode/meshnode/entity/store"
)

// entity implements backend.Entity. It is also the storeclient.Job that commits its pipeline.
//
// Invariant: a pipeline that is not idle holds a pin, and either lingers or is submitted to the store client once.
type entity struct {
	backend *Backend
	key     string
	mailbox mailbox.Mailbox

	// Backend.mu guards this group of fields.

	// pins counts the calls, loans and pending commits that keep the entity in memory.
	pins int
	// element is the entity's place in Backend.idle, and idleSince is when it got there. Both are valid without pins.
	element   *list.Element
	idleSince time.Time

	// mu guards the fields below. The head is the state that the latest run in the pipeline has left.
	mu       sync.Mutex
	pipeline pipeline
	// linger submits the pipeline when it fires. It is nil unless the pipeline lingers.
	linger *time.Timer

	// running is the call that has begun on the head, or nil. A rollback resets it, which makes that call stale.
	running *backend.Call
	// cache is the Effects.Cache of the run that has produced the head, until the next run takes it.
	cache any
	// native is backend.State.Native of the head.
	native bool
	// fresh means that the head was loaded for the running call, so a run that only reads needs no version check.
	fresh bool
	// awaited means that the latest run has had to wait for the commits, so lingering would delay the next one too.
	awaited bool
	// followed is backend.Dedup.Followed of the latest run in the pipeline.
	followed bool

	// wanted means that a call without backend.Call.Uncached has used the entity.
	wanted bool
	// lentBriefly means that a loan holds the entity, and is not slow.
	lentBriefly bool
	// lent is closed when the entity's loan ends. It is nil without a loan.
	lent chan struct{}

	// holds delay the next commit or loan.
	holds hold.Queue

	// committed is the latest record, for cached reads. Unlike the pipeline, it survives a rollback.
	committed store.Record
	// checked is when committed was last set, or a refresh was tried. It is zero if neither has happened.
	checked time.Time
	// reportedDeleted is the latest version that noteLoadedLocked has reported as deleted, so that it does so only once.
	reportedDeleted store.Version

	// cachedBytes is what Backend.states counts for the entity. It changes only while the entity has a pin, so
	// Backend.mu is enough to read it while it has none.
	cachedBytes int
}

// pendingRun is a run in the pipeline.
type pendingRun struct {
	backend.Pending
	caller context.Context // done once nobody waits for the outcome
	ticket *mailbox.Ticket
	events *feed.Batch
	bytes  int // what Backend.commits counts for the run
}

func (e *entity) Mailbox() *mailbox.Mailbox { return &e.mailbox }

// uncommitted returns the number of calls in the pipeline.
func (e *entity) uncommitted() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pipeline.Len()
}

// idle reports whether this node has seen the outcome of all commits that it has allowed.
func (e *entity) idle() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.idleLocked()
}

func (e *entity) idleLocked() bool { return e.pipeline.Len() == 0 && e.lent == nil }

func (e *entity) Begin(c *backend.Call) (backend.Snapshot, error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if err := e.awaitRoomLocked(c); err != nil {
		return backend.Snapshot{}, err
	}

	// A streamed call cannot run again, so it does not trust the cache unless commits in progress will verify that.
	e.fresh = !e.pipeline.Loaded() || (c.Streamed && e.pipeline.Len() == 0)
	if e.fresh {
		if e.mailbox.Ahead(&c.Ticket) > 0 {
			// Earlier calls were rolled back after this one got its turn, and must run first.
			return backend.Snapshot{}, backend.ErrStale
		}
		if err := e.reloadLocked(c); err != nil {
			return backend.Snapshot{}, err
		}
	}

	s := SnapshotOf(e.pipeline.Head())
	s.Version = e.pipeline.Committed().Version
	s.Native = e.native
	s.Cache = e.cache
	s.Tick = tickOf(c)
	if s.Collections != nil {
		s.Rows = e.headRows(c)
	}

	e.running = c
	e.cache = nil // The run may modify it.
	e.awaited = false
	return s, nil
}

// reloadLocked loads the pipeline from the store, and releases the lock while it waits. The pipeline must be idle, so
// that no rollback can intervene.
func (e *entity) reloadLocked(c *backend.Call) error {
	known := e.committed
	e.mu.Unlock()
	record, err := e.backend.reload(c, known)
	if record.Version != known.Version {
		record = detach(record)
	}
	e.mu.Lock()
	if err != nil {
		return err
	}

	unchanged := e.pipeline.Loaded() && record.Version == e.pipeline.Committed().Version
	if !unchanged {
		e.backend.cfg.Feeds.MayHaveChanged(e.key) // Another node may have written it.
		e.native = false
		e.cache = nil
	}
	e.noteLoadedLocked(known, record)
	e.pipeline.Load(record)
	e.rememberLocked(record)
	e.recountLocked()
	return nil
}

func (e *entity) AwaitCommits(ctx context.Context, c *backend.Call) (store.Version, error) {
	e.mu.Lock()
	if e.running == c && !c.Streamed {
		e.fresh = false // What the run reads next may be newer than its state, if another node writes the entity.
	}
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
	invalid := txn.Validate() // The store would also fail the calls that are merged with an invalid transaction.

	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.running != c:
		return nil, backend.ErrStale
	case canceled != nil:
		return nil, canceled
	case invalid != nil:
		return nil, backend.InvalidEffects{Err: rejection(e.backend.idOf(e.key), invalid)}
	}

	if effects.Op != store.Check {
		e.native = effects.State.Native
	}
	e.running = nil
	e.cache = effects.Cache
	e.mailbox.Release(&c.Ticket) // This happens under the lock, so that it precedes a rollback of the call.
	if e.fresh && isReadOnly(&txn) {
		return nil, nil
	}

	run := &pendingRun{
		Pending: backend.Pending{Done: make(chan struct{})},
		caller:  c.Context,
		ticket:  &c.Ticket,
		events:  effects.Events,
		bytes:   sizeOfRun(c, &txn),
	}
	e.backend.countPending(run.bytes)
	e.followed = effects.Err == nil && c.Followed
	wasIdle := e.pipeline.Append(run, txn)
	if wasIdle {
		e.backend.pin(e.key)
		e.submitLocked()
	} else if e.linger != nil && !e.expectsLocked(1) {
		e.hurryLocked() // This was the last of the calls for which the pipeline lingers.
	}
	return &run.Pending, nil
}

// While lingerQueue calls or a batch of messages wait for their turn, a commit waits up to maxLinger for them. A commit
// for every few calls would take the CPU from the handler, which limits a hot key.
const (
	lingerQueue = 8
	maxLinger   = 10 * time.Millisecond
)

// expectsLocked reports whether at least this many calls wait for their turn, or the next message of a batch does.
func (e *entity) expectsLocked(calls int) bool {
	return e.mailbox.Waiting() >= calls || e.followed
}

// submitLocked submits the pipeline to the store client, at once or after it has lingered.
func (e *entity) submitLocked() {
	var delay time.Duration
	switch {
	case e.holds.Active():
		delay = hold.MaxDelay
	case !e.awaited && e.expectsLocked(lingerQueue):
		delay = maxLinger
	default:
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
	if !e.holds.Active() {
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
		if e.pipeline.Len() == 0 && !c.ForwardAttempted {
			e.pipeline.Abort() // The next call reloads, because a stale state may have caused the failure.
		}
	}
	e.wanted = e.wanted || !c.Uncached
	e.mailbox.Leave(&c.Ticket)
	e.unpinLocked()
}

func (e *entity) unpinLocked() {
	e.recountLocked()
	exists := e.committed.Version != 0
	e.backend.unpin(e, exists && e.wanted)
}

// Prepare implements storeclient.Job. It discards an abandoned pipeline, so that a store that returns from an outage
// serves new calls first.
func (e *entity) Prepare() (store.Txn, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.abandonedLocked() {
		e.rollBackLocked(backend.ErrRolledBack)
		e.holds.Advance()
		e.unpinLocked()
		return store.Txn{}, false
	}
	return e.pipeline.Send(), true
}

// abandonedLocked reports whether all calls in the pipeline have timed out, and no other call builds on them. They
// have reported an unknown outcome.
func (e *entity) abandonedLocked() bool {
	timedOut := func(run *pendingRun) bool { return run.caller.Err() == context.DeadlineExceeded }
	return e.running == nil && e.pipeline.All(timedOut)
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

	e.holds.Advance()
	if e.pipeline.Len() > 0 {
		e.submitLocked()
	} else {
		e.unpinLocked()
	}
}

// confirmLocked publishes the events of the transaction in flight, which has succeeded, and lets its calls reply.
func (e *entity) confirmLocked(version store.Version) {
	feeds := e.backend.cfg.Feeds
	e.backend.advanceRows(e.pipeline.Sent(), version)
	deletes := e.pipeline.Sent().Op == store.Delete
	if changesData(e.pipeline.Sent()) {
		feeds.Changed(e.key)
	}
	runs := e.pipeline.Confirm(version)
	for i, run := range runs {
		if isLastOfSeveral := i > 0 && i == len(runs)-1; isLastOfSeveral {
			feeds.EndVersion(e.key)
		}
		if run.events != nil {
			feeds.Publish(e.key, run.events)
		}
		e.backend.countPending(-run.bytes)
		close(run.Done)
	}
	e.rememberLocked(e.pipeline.Committed())
	e.advanceFeedLocked(deletes)
}

// rollBackLocked discards all uncommitted runs, and queues their calls again. cause is the error for
// those that were sent to the store; the others only build on them.
func (e *entity) rollBackLocked(cause error) {
	runs, sent := e.pipeline.Abort()
	e.running = nil

	tickets := make([]*mailbox.Ticket, len(runs))
	for i, run := range runs {
		tickets[i] = run.ticket
		if i < sent {
			run.Err = cause
		} else {
			run.Err = backend.ErrRolledBack
		}
	}

	// Each call must be back in the mailbox before it learns of the failure.
	e.mailbox.Requeue(tickets...)
	for _, run := range runs {
		e.backend.countPending(-run.bytes)
		close(run.Done)
	}
}
