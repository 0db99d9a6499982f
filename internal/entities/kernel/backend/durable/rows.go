package durable

import (
	"errors"
	"time"

	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/internal/entities/kernel/rows"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// errOvertaken means that the store no longer has the version whose rows are wanted.
var errOvertaken = errors.New("the entity has changed during the query; it runs again")

// rowsAt returns the committed rows of the call's entity at a version. Its error may be errOvertaken.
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
			return rows.Page{}, errOvertaken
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
			if err != errOvertaken {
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

const (
	// maxHeldRuns is how often a query that a commit has overtaken runs again, each time in a hold.
	maxHeldRuns = 3
	// maxHold is the longest that a hold delays a commit.
	maxHold = 250 * time.Millisecond
	// maxHoldWait limits the wait for a hold to begin. A loan lasts as long as its handler, which may be waiting for
	// this very query.
	maxHoldWait = time.Second
)

func (b *Backend) Read(c *backend.Call, cached bool, use func(backend.Snapshot)) error {
	err := b.readOnce(c, cached, use)
	for heldRuns := 0; err == errOvertaken; heldRuns++ {
		b.cfg.Stats.Overtaken.Add(1)
		if heldRuns == maxHeldRuns {
			return rpc.Errorf(rpc.Aborted,
				"%s %.128q keeps changing while %s reads its rows, or while Authorize reads other entities; read them within %v, or use a method",
				b.cfg.Kind, c.Key, c.Info.Method, maxHold)
		}
		err = b.readHeld(c, use)
	}
	return err
}

// readOnce returns errOvertaken if use could not read its rows, or has set Call.Overtaken.
func (b *Backend) readOnce(c *backend.Call, cached bool, use func(backend.Snapshot)) (err error) {
	record, err := b.read(c, cached)
	if err != nil {
		return err
	}
	s := SnapshotOf(record)
	defer func() {
		if c.Overtaken {
			c.Overtaken = false
			err = errOvertaken
		}
	}()
	if s.Collections == nil {
		use(s)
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
	use(s)
	return failure
}

// hold counts the queries that run between two commits of an entity. A query that arrives while a commit waits
// joins the next hold, so neither starves.
type hold struct{ queries int }

// active reports whether the hold has queries. h may be nil.
func (h *hold) active() bool { return h != nil && h.queries > 0 }

// join counts one more query, and returns the hold. If h is nil, that is a new one.
func (h *hold) join() *hold {
	if h == nil {
		h = new(hold)
	}
	h.queries++
	return h
}

// advanceHoldLocked begins the next hold. Call it when a commit or a loan has ended.
func (e *entity) advanceHoldLocked() {
	e.hold = e.nextHold
	e.nextHold = nil
}

// readHeld is readOnce between two commits or loans of this node.
func (b *Backend) readHeld(c *backend.Call, use func(backend.Snapshot)) error {
	e := b.pin(c.Key)
	if e == nil {
		return b.readOnce(c, false, use) // The entity is not in memory, so it has no commits here.
	}
	defer e.Close(c)
	e.expireCached()

	h, begins := e.joinHold()
	defer e.leaveHold(h)
	if begins != nil {
		select {
		case <-begins:
		case <-time.After(maxHoldWait):
		case <-c.Done():
			return backend.ErrStoreTimeout
		}
	}
	return b.readOnce(c, false, use)
}

// joinHold adds a query to a hold. begins is closed when the hold begins, or nil if it has begun.
func (e *entity) joinHold() (h *hold, begins <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.pipeline.Len() > 0:
		e.nextHold = e.nextHold.join()
		return e.nextHold, e.pipeline.First().Done
	case e.lent != nil:
		e.nextHold = e.nextHold.join()
		return e.nextHold, e.lent
	}
	e.hold = e.hold.join()
	return e.hold, nil
}

// leaveHold removes a query from its hold. The last one lets the delayed commit proceed.
func (e *entity) leaveHold(h *hold) {
	e.mu.Lock()
	defer e.mu.Unlock()
	h.queries--
	e.hurryLocked()
}
