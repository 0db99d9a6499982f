package durable

import (
	"github.com/meshnode/meshnode/internal/entities/kernel/backend"
	"github.com/meshnode/meshnode/store"
)

// This file tells the feed about deletions. The store may show one before this node has the outcome of its own commit, and
// another node may have made it. So each read compares what it finds with the record that the node knows, before Authorize
// can admit someone to the entity's successor.

// advanceFeedLocked follows a commit and its events.
func (e *entity) advanceFeedLocked(deleted bool) {
	feeds := e.backend.cfg.Feeds
	feeds.Advance(e.key, SnapshotOf(e.committed).Position)
	if deleted {
		feeds.Deleted(e.key)
	}
}

// readLatest returns the results of load, which gets the record that this node knows.
func (b *Backend) readLatest(c *backend.Call, load func(known store.Record) (store.Record, error)) (store.Record, error) {
	e := b.peek(c.Key)
	if e == nil {
		return load(store.Record{})
	}
	e.mu.Lock()
	known := e.committed
	e.mu.Unlock()

	loaded, err := load(known)
	if err == nil && loaded.Version != known.Version {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.noteLoadedLocked(known, loaded)
	}
	return loaded, err
}

// noteLoadedLocked reports a deletion unless loaded belongs to the entity of known, which was committed when the load began.
func (e *entity) noteLoadedLocked(known, loaded store.Record) {
	isNews := known.Version != 0 && known.Version != loaded.Version && known.Version == e.committed.Version
	if isNews && e.replaced != known.Version && !e.continuesLocked(known, loaded) {
		e.replaced = known.Version
		e.backend.cfg.Feeds.Deleted(e.key)
	}
}

// continuesLocked reports whether a later record is known to belong to the same entity.
func (e *entity) continuesLocked(earlier, later store.Record) bool {
	if later.Version == 0 {
		return false
	}
	if epoch := SnapshotOf(earlier).Position.Epoch; epoch != 0 {
		return epoch == SnapshotOf(later).Position.Epoch
	}
	// Without published events, nothing tells another node's write from a new entity. This node reports its own deletions.
	return !e.idleLocked()
}
