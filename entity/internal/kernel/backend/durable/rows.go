package durable

import (
	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/backend/hold"
	"github.com/meshnode/meshnode/entity/internal/kernel/rows"
	"github.com/meshnode/meshnode/entity/store"
)

// rowsAt returns the committed rows of the call's entity at a version. Its error may be hold.ErrOvertaken.
//
// The rows of a list never change, so a later version counts too if it still has them all. An earlier one does
// not, because a restore may lie between.
func (b *Backend) rowsAt(c *backend.Call, version store.Version) rows.Source {
	return func(q store.RowQuery) (rows.Page, error) {
		if page, cachedAt, ok := b.rows.Read(c.Key, q); ok {
			usable := cachedAt == version || (cachedAt > version && page.IsCompleteList(q))
			if usable {
				return page, nil
			}
		}

		b.cfg.Stats.RowLoads.Add(1)
		v, err := b.load(c, store.Read{Type: store.ReadRows, Entity: b.idOf(c.Key), Rows: q})
		if err != nil {
			return rows.Page{}, err
		}
		page := rows.PageOf(q, v.Rows)

		// Filling the cache at the version of a commit in flight would drop the rows that it is about to advance.
		if !b.peek(c.Key).mayBeCommitting(v.Record.Version) {
			b.rows.Fill(c.Key, v.Record.Version, q, page)
		}
		if v.Record.Version != version && !page.IsCompleteList(q) {
			return rows.Page{}, hold.ErrOvertaken
		}
		return page, nil
	}
}

// advanceRows applies a committed change to the cache.
func (b *Backend) advanceRows(c *store.Change, version store.Version) {
	_, directory := cutIdle(c.Meta[min(positionSize, len(c.Meta)):])
	switch {
	case c.Op == store.Delete:
		b.rows.Forget(c.Entity.Key)
	case len(directory) > 0:
		b.rows.Advance(c.Entity.Key, c.Version, version, rows.Writes{Rows: c.Rows, Discard: c.Discard})
	}
}

// mayBeCommitting reports whether a version may be that of a commit in flight. e may be nil.
func (e *entity) mayBeCommitting(version store.Version) bool {
	if e == nil {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pipeline.Len() > 0 && version > e.pipeline.Committed().Version
}

// headRows returns the rows for the call that holds the turn. Its error may be backend.ErrStale.
func (e *entity) headRows(c *backend.Call) rows.Source {
	return func(q store.RowQuery) (rows.Page, error) {
		for {
			e.mu.Lock()
			current := e.running == c
			base := e.pipeline.Committed().Version
			source := e.pipeline.Over(e.backend.rowsAt(c, base))
			e.mu.Unlock()
			if !current {
				return rows.Page{}, backend.ErrStale
			}

			page, err := source(q)
			if err != hold.ErrOvertaken {
				return page, err
			}

			// Either the pipeline has moved on, or another node has written. Once it is idle, its version tells which.
			settled, err := e.AwaitCommits(c, c)
			if err != nil {
				return rows.Page{}, err
			}
			writtenElsewhere := settled == base
			if writtenElsewhere {
				e.mu.Lock()
				e.rollBackLocked(backend.ErrRolledBack)
				e.mu.Unlock()
			}
		}
	}
}

func (b *Backend) Read(c *backend.Call, cached bool, use func(backend.Snapshot) bool) error {
	if err := b.readOnce(c, cached, use); err != hold.ErrOvertaken {
		return err
	}
	return hold.Rerun(c, &b.cfg, func() error { return b.readHeld(c, use) })
}

// readOnce returns hold.ErrOvertaken if use could not read its rows, or returns true.
func (b *Backend) readOnce(c *backend.Call, cached bool, use func(backend.Snapshot) bool) error {
	record, err := b.read(c, cached)
	if err != nil {
		return err
	}
	s := SnapshotOf(record)
	if s.Collections == nil {
		if use(s) {
			return hold.ErrOvertaken
		}
		return nil
	}

	// The first failure sticks, so that it counts even if the handler ignores it.
	var failure error
	s.Rows = func(q store.RowQuery) (page rows.Page, _ error) {
		if failure == nil {
			page, failure = b.rowsAt(c, s.Version)(q)
		}
		return page, failure
	}
	if use(s) {
		return hold.ErrOvertaken
	}
	return failure
}

// readHeld is readOnce between two commits or loans of this node.
func (b *Backend) readHeld(c *backend.Call, use func(backend.Snapshot) bool) error {
	e := b.pin(c.Key)
	if e == nil {
		return b.readOnce(c, false, use) // The entity is not in memory, so it has no commits here.
	}
	defer e.Close(c)
	e.expireCached()

	h, begins := e.joinHold()
	defer e.leaveHold(h)
	hold.Await(c, begins)
	return b.readOnce(c, false, use)
}

// joinHold adds a query to a hold. begins is closed when the hold begins, or nil if it has begun.
func (e *entity) joinHold() (h *hold.Hold, begins <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.pipeline.Len() > 0:
		begins = e.pipeline.First().Done
	case e.lent != nil:
		begins = e.lent
	}
	return e.holds.Join(begins != nil), begins
}

// leaveHold removes a query from its hold. The last one lets the delayed commit proceed.
func (e *entity) leaveHold(h *hold.Hold) {
	e.mu.Lock()
	defer e.mu.Unlock()
	h.Leave()
	e.hurryLocked()
}
