package durable

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/store"
)

const (
	// cacheTTL is the age at which a cached read checks the record with the store again.
	cacheTTL = time.Second
	// refreshTimeout limits that check. If it fails, the read gets the old record.
	refreshTimeout = 100 * time.Millisecond
)

// rememberLocked sets the record for cached reads to one that is current now.
func (e *entity) rememberLocked(record store.Record) {
	e.committed = record
	e.checked = time.Now()
}

// readCached returns the last committed record that this node knows. It fails only if it knows none.
func (e *entity) readCached(c *backend.Call) (store.Record, error) {
	e.mu.Lock()
	known := e.committed
	checked := e.checked
	e.mu.Unlock()

	read := store.Read{Entity: e.backend.idOf(e.key)}
	var loaded store.Value
	var err error
	switch {
	case checked.IsZero():
		loaded, err = e.backend.load(c, read)
		if err != nil {
			return store.Record{}, err
		}
	case time.Since(checked) > cacheTTL:
		defer addLoadWait(c, time.Now())
		// The refresh serves all callers for the next cacheTTL, so this caller must not cancel it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c), refreshTimeout)
		defer cancel()
		loaded, err = e.backend.store.Load(ctx, read)
	default:
		return known, nil
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.checked = time.Now()
	replacedByCommit := e.committed.Version != known.Version
	if err == nil && !replacedByCommit {
		e.committed = loaded.Record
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
