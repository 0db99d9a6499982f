package durable

import (
	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/store"
)

// This file tells the feed about deletions. A read may see a deletion before this node has the outcome of its own commit,
// or see another node's deletion. So each read compares the loaded record with the record that the node knows, before
// Authorize can admit someone to the entity's successor.

// advanceFeedLocked reports a commit to the feed. Call it after the commit's events are published.
func (e *entity) advanceFeedLocked(deleted bool) {
	feeds := e.backend.cfg.Feeds
	feeds.Advance(e.key, SnapshotOf(e.committed).Position)
	if deleted {
		feeds.Deleted(e.key)
	}
}

// readLatest calls load with the record that this node knows, and reports any deletion that the loaded record reveals.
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

// noteLoadedLocked reports a deletion unless loaded and known belong to the same entity. known is the value that
// e.committed had when the load began.
func (e *entity) noteLoadedLocked(known, loaded store.Record) {
	isOutdated := known.Version != 0 && known.Version != loaded.Version && known.Version == e.committed.Version
	if isOutdated && e.reportedDeleted != known.Version && !e.continuesLocked(known, loaded) {
		e.reportedDeleted = known.Version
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
