package entity

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/entities/chunks"
	"github.com/meshnode/meshnode/internal/entities/pipeline"
	"github.com/meshnode/meshnode/store"
)

// durableState is the part of an entity that only durable kinds have. It is the entity's
// storeclient.Job.
//
// Invariant: while the pipeline is loaded, entity.state is nil or the decoded Pipeline.Head. The
// shard's lock guards all fields but decoded, which only the running call accesses.
type durableState struct {
	pipeline.Pipeline[*durableCall]
	registry *registry
	sh       *shard
	entity   *entity

	decoded decodedState

	// snapshot is the latest committed record, for cached reads. Unlike the pipeline, it survives a
	// rollback. checked is when it was last set or a refresh was tried; zero if never.
	snapshot store.Record
	checked  time.Time
}

// isEmpty reports whether the entity has neither a stored state nor uncommitted calls, as far as
// this node knows.
func (d *durableState) isEmpty() bool { return d.Len() == 0 && d.snapshot.Version == 0 }

// runOnce runs the handler, releases the entity, and waits for the commit. The call must hold the
// entity. If t.requeued is set afterwards, the run was rolled back, and the results mean nothing.
func (t *durableCall) runOnce() (outcome, error) {
	r, d := t.registry, t.entity.durable
	txn, out, err := t.runLatest()
	if err == nil {
		err = t.Err() // do not commit a call that its caller has given up on
	}
	t.sh.mu.Lock()
	if err != nil || t.requeued != nil {
		t.discardLocked()
		t.sh.mu.Unlock()
		return out, err
	}
	if txn == nil {
		r.releaseLocked(t.sh, t.entity)
		t.sh.mu.Unlock()
		return out, nil
	}
	settled := make(chan struct{})
	t.settled = settled
	wasIdle := d.Append(t, *txn)
	r.releaseLocked(t.sh, t.entity)
	t.sh.mu.Unlock()
	if wasIdle {
		r.host.store.Submit(d)
	}
	if t.queued != nil {
		t.queued.Waiting()
	}
	defer addElapsed(&t.stats().CommitWait, time.Now())
	select {
	case <-settled:
		return out, nil
	case <-t.Done():
	}
	t.sh.mu.Lock()
	defer t.sh.mu.Unlock()
	if t.settled == nil { // it was settled at the same time
		return out, nil
	}
	t.ambiguous++
	return outcome{}, errStoreTimeout
}

// discardLocked releases the entity after a run whose changes to the state must not be kept. Unless
// commits are pending, the next call reloads, because a stale state may have caused the failure.
func (t *durableCall) discardLocked() {
	e := t.entity
	if e.state = nil; e.durable.Len() == 0 {
		e.durable.Abort()
	}
	t.registry.releaseLocked(t.sh, e)
}

// runLatest runs the handler on the latest state. It returns the transaction to commit before the
// reply, or nil if the call only read a state that it has just loaded.
func (t *durableCall) runLatest() (*store.Txn, outcome, error) {
	r, e := t.registry, t.entity
	head, fresh, err := t.head()
	if err != nil {
		return nil, outcome{}, err
	}
	if t.id.Token == "" { // after the load, which has set the clock
		t.id = callid.New(r.clock().Add(time.Until(deadlineOf(t))))
	}
	txn, out, err := t.runOn(head)
	if err != nil && rpcstate.OfInfo(t.info).Refused() {
		return nil, out, err
	}
	if err != nil { // an error may be due to a stale state, so it is validated like a reply
		out = outcome{err: dispatch.HandlerError(t, err)}
		txn, e.state, t.events = store.Txn{Changes: []store.Change{{Entity: t.target}}}, nil, nil
		t.record(&txn, &out)
	}
	if isReadOnly(&txn) && fresh {
		return nil, out, nil
	}
	return &txn, out, nil
}

// runOn runs the handler on head, and returns its transaction. If it fails, for whatever reason,
// entity.state may contain changes that must be dropped.
func (t *durableCall) runOn(head storedState) (txn store.Txn, out outcome, err error) {
	e := t.entity
	if e.state == nil && !t.method.stateless {
		if e.state, e.durable.decoded, err = t.registry.decodeStored(t.target.Key, head); err != nil {
			return txn, out, err
		}
	}
	var state []byte
	if out.reply, state, err = t.runHandler(e.state); err != nil {
		return txn, out, err
	}
	if txn, err = t.effectsOf(out.reply, state, head, &e.durable.decoded); err != nil {
		return txn, out, err
	}
	switch txn.Changes[0].Op {
	case store.Delete:
		e.state = nil
	case store.Put:
		e.durable.decoded.encoded = state
	}
	t.record(&txn, &out)
	return txn, out, t.validate(&txn)
}

// errRolledBack aborts a run because a rollback has put its call back in the mailbox.
var errRolledBack = errors.New("rolled back")

// head returns the state on which the call runs. fresh means that it was loaded during this call,
// so a read needs no further validation.
func (t *durableCall) head() (head storedState, fresh bool, err error) {
	e, d := t.entity, t.entity.durable
	t.sh.mu.Lock()
	defer t.sh.mu.Unlock()
	if t.requeued != nil && t.requeued.inMailbox {
		return head, false, errRolledBack
	}
	t.requeued = nil
	if chunks.Wanted(t.info) && d.Len() == 0 {
		d.Abort() // a streamed reply cannot be repeated, so it must not start on a stale state
	}
	if fresh = !d.Loaded(); fresh { // the pipeline is idle, so no rollback can intervene
		t.sh.mu.Unlock()
		v, err := t.read(store.Read{Entity: t.target})
		t.sh.mu.Lock()
		if err != nil {
			return head, false, err
		}
		d.Load(v.Record)
		d.snapshot, d.checked, e.state = v.Record, time.Now(), nil
	}
	state, schema, exists := d.Head()
	return newStoredState(state, schema, exists, d.Committed().Version), fresh, nil
}

// Prepare implements storeclient.Job.
func (d *durableState) Prepare() (store.Txn, bool) {
	d.sh.mu.Lock()
	defer d.sh.mu.Unlock()
	return d.Begin(), true
}

// Finish implements storeclient.Job.
func (d *durableState) Finish(outcome store.Outcome, err error) {
	d.sh.mu.Lock()
	if err != nil || outcome.Err != nil {
		d.rollBackLocked(outcome.Err, err != nil)
		d.sh.mu.Unlock()
		return
	}
	for _, t := range d.Commit(outcome.Version) {
		if t.events != nil {
			d.registry.feeds.Publish(d.entity.key, t.events)
		}
		t.settleLocked()
	}
	d.snapshot, d.checked = d.Committed(), time.Now()
	position, _ := splitPosition(d.snapshot.State)
	d.registry.feeds.Advance(d.entity.key, position)
	more := d.Len() > 0
	if d.entity.holder == nil && d.isEmpty() {
		d.registry.removeLocked(d.sh, d.entity)
	}
	d.sh.mu.Unlock()
	if more {
		d.registry.host.store.Submit(d)
	}
}

func (t *durableCall) settleLocked() {
	close(t.settled)
	t.settled = nil
}

// rollBackLocked discards all uncommitted calls after a failed commit. It puts them back at the
// front of the mailbox in their order, followed by the running call, which has seen their changes.
// refusal is Outcome.Err; unless it is a conflict, the calls that were sent fail instead.
func (d *durableState) rollBackLocked(refusal error, unknown bool) {
	e := d.entity
	calls, sent := d.Abort()
	for i, t := range calls {
		if i < sent && unknown {
			t.ambiguous++
		} else if i < sent && !errors.Is(refusal, store.ErrConflict) {
			t.rejected = refusal
		}
		t.settleLocked()
	}
	if e.holder != nil {
		calls = append(calls, e.holder.durable)
	}
	if e.backlog == nil {
		e.backlog = new(backlog)
	}
	for _, t := range slices.Backward(calls) {
		if !t.left && t.rejected == nil {
			t.requeued = e.newWaiter(&t.Context)
			e.pushFrontLocked(t.requeued)
		}
	}
	if e.holder == nil {
		d.registry.releaseLocked(d.sh, e)
	}
}

// A cached read reloads a snapshot that was last checked more than snapshotTTL ago, and waits at
// most refreshTimeout for the store.
const (
	snapshotTTL    = time.Second
	refreshTimeout = 100 * time.Millisecond
)

// readCached runs the handler on a private copy of the last committed state, without entering the
// mailbox. It returns false if the entity is not in memory.
func (t *durableCall) readCached() (out outcome, cached bool, err error) {
	r := t.registry
	t.sh.mu.Lock()
	e := t.sh.all[t.target.Key]
	if e == nil || e.durable.checked.IsZero() {
		t.sh.mu.Unlock()
		return outcome{}, false, nil
	}
	d, record, due := e.durable, e.durable.snapshot, time.Since(e.durable.checked) > snapshotTTL
	e.lastUsed = r.now()
	t.sh.mu.Unlock()
	if due {
		began := time.Now()
		record = d.refresh(t, t.target, record)
		addElapsed(&t.stats().LoadWait, began)
	}
	t.snapshot = &record
	state, decoded, err := r.decodeStored(t.target.Key, newStoredState(record.State, record.Schema, record.Version != 0, record.Version))
	if err != nil {
		return outcome{}, true, err
	}
	reply, after, err := t.runHandler(state)
	if err == nil {
		err = t.checkReadOnly(!bytes.Equal(after, decoded.encoded))
	}
	return outcome{reply: reply}, true, err
}

// expireSnapshot makes the next cached read compare the entity with the store. Call it when the
// call turns out to have been committed, which the pipeline has not seen.
func (t *durableCall) expireSnapshot() {
	t.sh.mu.Lock()
	defer t.sh.mu.Unlock()
	if e := t.sh.all[t.target.Key]; e != nil && !e.durable.checked.IsZero() {
		e.durable.checked = time.Now().Add(-2 * snapshotTTL)
	}
}

// refresh returns the stored record, or old if the store does not answer quickly.
func (d *durableState) refresh(ctx context.Context, id store.EntityID, old store.Record) store.Record {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), refreshTimeout) // it counts for all callers
	defer cancel()
	v, err := d.registry.host.store.Load(ctx, store.Read{Entity: id})
	d.sh.mu.Lock()
	defer d.sh.mu.Unlock()
	if d.checked = time.Now(); err == nil && d.snapshot.Version == old.Version { // else a commit has replaced it
		d.snapshot = v.Record
	}
	return d.snapshot
}
