package durable

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/store"
)

const (
	// cacheTTL is the age at which a cached read checks the record with the store again.
	cacheTTL = time.Second
	// refreshWait is how long the read waits for that check. Then, or if the check fails, it gets the old record.
	refreshWait = 100 * time.Millisecond
)

// rememberLocked sets the record for cached reads to one that is current now.
func (e *entity) rememberLocked(record store.Record) {
	if report := e.backend.cfg.Reindexed; report != nil && !e.checked.IsZero() {
		report(e.key, e.committed.Indexes, record.Indexes)
	}
	if e.committed.Version == 0 && record.Version != 0 {
		e.backend.cfg.Creations.Add(e.key)
	}
	e.committed = record
	e.checked = time.Now()
}

// readCached returns the last committed record that this node knows. It fails only if it knows none.
func (e *entity) readCached(c *backend.Call) (store.Record, error) {
	e.mu.Lock()
	known := e.committed
	checked := e.checked
	e.mu.Unlock()

	switch {
	case checked.IsZero():
		loaded, err := e.backend.load(c, store.Read{Entity: e.backend.idOf(e.key)})
		if err != nil {
			return store.Record{}, err
		}
		e.replaceCached(known, loaded.Record)
	case time.Since(checked) > cacheTTL:
		defer addLoadWait(c, time.Now())
		e.refreshCached(known)
	default:
		return known, nil
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.checked = time.Now()
	return e.committed, nil
}

// refreshCached loads the record, and waits for at most refreshWait. The load goes on after that, because a distant
// store never answers so soon. It serves all callers, so none of them can cancel it.
func (e *entity) refreshCached(known store.Record) {
	waiting, done := context.WithTimeout(context.Background(), refreshWait)
	go func() {
		defer done()
		loaded, err := e.backend.store.Load(e.backend.cfg.Lifetime, store.Read{Entity: e.backend.idOf(e.key)})
		if err == nil {
			e.replaceCached(known, loaded.Record)
		}
	}()
	<-waiting.Done()
}

// replaceCached adopts a loaded record, unless a commit has replaced the known one during the load.
func (e *entity) replaceCached(known, loaded store.Record) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.committed.Version == known.Version {
		e.noteLoadedLocked(known, loaded)
		e.committed = detach(loaded)
	}
}

// expireCached makes the next cached read ask the store.
func (e *entity) expireCached() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.checked.IsZero() {
		e.checked = time.Now().Add(-2 * cacheTTL)
	}
}
