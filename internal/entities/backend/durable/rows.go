package durable

import (
	"errors"
	"time"

	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/rows"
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
		if page, cached, ok := b.rows.Read(c.Key, q); ok && (cached == version || cached > version && page.IsCompleteList(q)) {
			return page, nil
		}
		b.cfg.Stats.RowLoads.Add(1)
		v, err := b.load(c, store.Read{Type: store.ReadRows, Entity: b.idOf(c.Key), Rows: q})
		if err != nil {
			return rows.Page{}, err
		}
		page := rows.PageOf(q, v.Rows)
		if !b.peek(c.Key).mayBeCommitting(v.Record.Version) { // else Fill would drop what that commit is about to advance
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
	if len(c.Meta) > positionSize { // it has collections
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
			base, current := e.pipeline.Committed().Version, e.running == c
			source := e.pipeline.Over(e.backend.rowsAt(c, base))
			e.mu.Unlock()
			if !current {
				return rows.Page{}, backend.ErrStale
			}
			if page, err := source(q); err != errOvertaken {
				return page, err
			}
			// Either the pipeline has moved on, or another node has written. Once it is idle, its version tells which.
			if settled, err := e.AwaitCommits(c, c); err != nil {
				return rows.Page{}, err
			} else if settled == base {
				e.mu.Lock()
				e.rollBackLocked(backend.ErrRolledBack)
				e.mu.Unlock()
			}
		}
	}
}

// A query that a commit has overtaken runs up to heldRuns more times. Each run delays a commit by at most maxHold.
const heldRuns, maxHold = 3, 250 * time.Millisecond

// maxHoldWait limits the wait for a hold to begin. A loan lasts as long as its handler, which may be waiting for this query.
const maxHoldWait = time.Second

func (b *Backend) Read(c *backend.Call, cached bool, use func(backend.Snapshot)) error {
	err := b.readOnce(c, cached, use)
	for runs := 0; err == errOvertaken; runs++ {
		if b.cfg.Stats.Overtaken.Add(1); runs == heldRuns {
			return rpc.Errorf(rpc.Aborted, "%s %.128q keeps changing while %s reads its rows; read them within %v, or use a method", b.cfg.Kind, c.Key, c.Info.Method, maxHold)
		}
		err = b.readHeld(c, use)
	}
	return err
}

// readOnce returns errOvertaken if use could not read its rows.
func (b *Backend) readOnce(c *backend.Call, cached bool, use func(backend.Snapshot)) error {
	record, err := b.read(c, cached)
	if err != nil {
		return err
	}
	s := SnapshotOf(record)
	if s.Collections == nil {
		use(s)
		return nil
	}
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

func (h *hold) active() bool { return h != nil && h.queries > 0 }

// readHeld is readOnce between two commits or loans of this node.
func (b *Backend) readHeld(c *backend.Call, use func(backend.Snapshot)) error {
	e := b.pin(c.Key)
	if e == nil { // the entity is not in memory, so it has no commits here
		return b.readOnce(c, false, use)
	}
	defer e.Close(c)
	e.expireCached()
	h, begins := e.joinHold()
	defer func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		h.queries--
		e.hurryLocked()
	}()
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

// joinHold adds a query to a hold. begins is closed when the hold begins, or nil if it has.
func (e *entity) joinHold() (h *hold, begins <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	joined := &e.hold
	if e.pipeline.Len() > 0 {
		joined, begins = &e.nextHold, e.pipeline.First().Done
	} else if e.lent != nil {
		joined, begins = &e.nextHold, e.lent
	}
	if *joined == nil {
		*joined = new(hold)
	}
	(*joined).queries++
	return *joined, begins
}
