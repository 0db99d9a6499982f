package durable

import (
	"context"
	"errors"
	"slices"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/backend/hold"
	"github.com/meshnode/meshnode/entity/internal/kernel/rows"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/store"
)

// Workspace holds copies of entities, on which transactions run one after another. Each collects its effects in
// a Draft. It is not safe for concurrent use.
//
// Invariant: a copy may be stale, whoever has provided it. Only the version checks of Commit decide.
type Workspace struct {
	store  *storeclient.Client
	copies map[store.EntityID]*workingCopy
	// accepted is the merged effect of the drafts that the next Commit commits.
	accepted Draft
	// overtaken means that a read of rows has found a copy to be stale.
	overtaken bool
}

// workingCopy is an entity in a Workspace.
type workingCopy struct {
	backend *Backend
	// record is the last committed one. It is immutable, because lenders share it, and may be nil before Load.
	record *store.Record
	// unsent is what the lender does not know yet.
	unsent Settlement
}

// NewWorkspace returns a workspace without entities.
func NewWorkspace(s *storeclient.Client) *Workspace {
	return &Workspace{store: s, copies: map[store.EntityID]*workingCopy{}}
}

// Put adds an entity of b's kind. If record is nil, Load must follow.
func (w *Workspace) Put(b *Backend, key string, record *store.Record) {
	w.copies[b.idOf(key)] = &workingCopy{backend: b, record: record}
}

// Load reads the missing records, and reports whether it has read them at one instant.
func (w *Workspace) Load(ctx context.Context) (sameInstant bool, _ error) {
	var reads []store.Read
	for id, c := range w.copies {
		if c.record == nil {
			reads = append(reads, store.Read{Entity: id})
		}
	}
	if len(reads) == 0 {
		return true, nil
	}

	values, err := w.store.LoadTogether(ctx, reads)
	sameInstant = true
	for i, v := range values {
		c := w.copies[reads[i].Entity]
		c.record = new(v.Record)
		c.unsent.Record = c.record
		if i > 0 && !v.SameInstant {
			sameInstant = false
		}
	}
	return sameInstant, err
}

// Snapshot returns the state of the call's entity after the accepted drafts and d, and makes d check its version.
func (w *Workspace) Snapshot(d *Draft, id store.EntityID, c *backend.Call) backend.Snapshot {
	entity := w.copies[id]
	staged := d.include(id)

	head := *entity.record
	if accepted := w.accepted.find(id); accepted != nil {
		apply(&head, accepted.change(), uncommitted)
	}
	apply(&head, staged.change(), uncommitted)

	s := SnapshotOf(head)
	s.Version = entity.record.Version
	s.Tick = tickOf(c)
	if s.Collections == nil {
		return s
	}

	// The layers below the staged rows are chosen for each read, because a Commit may happen during the run.
	s.Rows = staged.rows.Over(func(q store.RowQuery) (rows.Page, error) {
		source := entity.backend.rowsAt(c, entity.record.Version)
		if accepted := w.accepted.find(id); accepted != nil {
			source = accepted.rows.Over(source)
		}
		page, err := source(q)
		if err == hold.ErrOvertaken {
			w.overtaken = true
		}
		return page, err
	})
	return s
}

// Overtaken reports whether a read of rows has failed, because a copy is no longer current.
func (w *Workspace) Overtaken() bool { return w.overtaken }

// Version returns the last committed version of a copy.
func (w *Workspace) Version(id store.EntityID) store.Version { return w.copies[id].record.Version }

// Unchanged reports whether the store has the versions of these copies.
func (w *Workspace) Unchanged(ctx context.Context, entities []store.EntityID) (bool, error) {
	reads := make([]store.Read, len(entities))
	for i, id := range entities {
		reads[i] = store.Read{Entity: id, Known: w.Version(id)}
	}
	values, err := w.store.LoadTogether(ctx, reads)
	return slices.EqualFunc(values, reads, func(v store.Value, r store.Read) bool { return v.Record.Version == r.Known }), err
}

// Schema returns the last committed schema of a copy.
func (w *Workspace) Schema(id store.EntityID) uint32 { return w.copies[id].record.Schema }

// Emit adds a transient event to an entity's next settlement.
func (w *Workspace) Emit(id store.EntityID, event []byte) {
	unsent := &w.copies[id].unsent
	unsent.Emitted = append(unsent.Emitted, event)
}

// Stage adds the effects and the transient events of a run to d, or fails with backend.InvalidEffects.
func (w *Workspace) Stage(
	d *Draft, id store.EntityID, c *backend.Call, effects *backend.Effects, emitted [][]byte,
) error {
	txn := w.copies[id].backend.transaction(c, effects)
	return d.add(txn, effects.Events, emitted)
}

// Accept adds d to the next Commit. It returns false if the drafts before it must be committed first.
func (w *Workspace) Accept(d *Draft) bool {
	ok := w.accepted.accepts(d)
	if ok {
		w.accepted.merge(d)
	}
	return ok
}

// Check makes the next Commit check the versions of these entities.
func (w *Workspace) Check(entities []store.EntityID) {
	for _, id := range entities {
		w.accepted.include(id)
	}
}

// Commit commits the accepted drafts as one transaction. Its error is that of a backend.Pending; only
// TakeSettlement may follow one.
func (w *Workspace) Commit(ctx context.Context) error {
	parts := w.accepted.parts
	txn := store.Txn{Changes: make([]store.Change, 0, len(parts)), Send: w.accepted.messages}
	w.accepted = Draft{}
	for _, p := range parts {
		change := p.change()
		change.Version = w.Version(change.Entity)
		change.Rows = p.rows.Written()
		txn.Changes = append(txn.Changes, *change)
		txn.Updates = append(txn.Updates, p.Updates...)
		txn.Remove = append(txn.Remove, p.Remove...)
		txn.Send = append(txn.Send, p.Send...)
	}

	outcome, err := w.store.Commit(ctx, txn)
	applied := err == nil && outcome.Err == nil
	for _, p := range parts {
		id := p.change().Entity
		if applied {
			w.copies[id].confirm(p, outcome.Version)
		} else {
			w.MarkStale(id)
		}
	}

	switch {
	case err != nil:
		return backend.ErrUnknown
	case errors.Is(outcome.Err, store.ErrConflict):
		return backend.ErrRolledBack
	case outcome.Err != nil:
		return rejection(parts[0].change().Entity, outcome.Err)
	}
	return nil
}

// confirm applies a part that the store has committed with this version.
func (c *workingCopy) confirm(p *part, version store.Version) {
	change := p.change()
	if change.Op != store.Check {
		c.backend.advanceRows(change, version)
		next := *c.record
		apply(&next, change, version)
		c.record = &next
		c.unsent.Record = &next
	}
	c.unsent.Events = append(c.unsent.Events, p.events...)
	c.unsent.Emitted = append(c.unsent.Emitted, p.emitted...)
}

// MarkStale makes the lender of an entity reload it.
func (w *Workspace) MarkStale(id store.EntityID) { w.copies[id].unsent.Stale = true }

// TakeSettlement returns what has happened to an entity since the previous call.
func (w *Workspace) TakeSettlement(id store.EntityID) Settlement {
	c := w.copies[id]
	s := c.unsent
	s.Entity = id
	c.unsent = Settlement{}
	return s
}
