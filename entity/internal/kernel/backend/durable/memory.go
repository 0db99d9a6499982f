package durable

import (
	"bytes"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/store"
)

// These estimate the memory of an object without its keys and values, in bytes.
const (
	entityOverheadBytes = 800
	indexOverheadBytes  = 64
	runOverheadBytes    = 2 << 10
)

// detach returns a record with buffers of its own. One from a store may keep the reply to a whole batch alive.
func detach(r store.Record) store.Record {
	r.State = bytes.Clone(r.State)
	r.Meta = bytes.Clone(r.Meta)
	return r
}

// recountLocked counts the entity's current size in the node's budget, and evicts others if it has grown. The entity
// must have a pin.
func (e *entity) recountLocked() {
	r := &e.committed
	size := entityOverheadBytes + len(e.key) + cap(r.State) + cap(r.Meta)
	for _, entry := range r.Indexes {
		size += indexOverheadBytes + len(entry.Value)
	}
	if head := e.pipeline.Committed(); head.Version != r.Version { // A cached read has seen a later record.
		size += cap(head.State)
	}
	if e.cache != nil { // Its size is unknown, but it is derived from the state.
		size += len(r.State)
	}

	growth := size - e.cachedBytes
	e.cachedBytes = size
	e.backend.states.Add(growth)
	if growth > 0 {
		e.backend.cfg.Memory.Trim()
	}
}

// sizeOfRun estimates what a call holds until its commit. The pipeline merges the states of its runs, but each call
// keeps its own, both encoded and decoded.
func sizeOfRun(c *backend.Call, txn *store.Txn) int {
	return runOverheadBytes + len(c.Request) + txn.Size() + len(txn.Changes[0].State)
}

// awaitRoomLocked delays a run while too many bytes wait for the store. It releases the lock while it waits.
//
// Only the store has to proceed for that to end, never a handler, so calls that wait for each other cannot deadlock.
// The waiters poll, because waking them together would let them all start before the first one counts.
func (e *entity) awaitRoomLocked(c *backend.Call) error {
	for retries := 0; !e.hasRoomLocked(); retries++ {
		e.hurryLocked()
		e.mu.Unlock()
		inTime := BackOff(c, retries)
		e.mu.Lock()
		if !inTime {
			return backend.ErrStoreTimeout
		}
	}
	return nil
}

// hasRoomLocked reports whether another run may begin. One that would extend a pipeline gets only half of the
// share, so that a hot key does not delay the others.
func (e *entity) hasRoomLocked() bool {
	commits := e.backend.commits
	if e.pipeline.Len() > 0 {
		return commits.Room() > commits.Share()/2
	}
	return commits.Room() > 0 || e.backend.pendingBytes.Load() < guaranteedCommitBytes
}

// guaranteedCommitBytes of a kind may wait for the store even if other kinds have used up the share.
const guaranteedCommitBytes = 256 << 10

// countPending counts bytes that wait for the store. Negative ones are given back.
func (b *Backend) countPending(bytes int) {
	b.commits.Add(bytes)
	b.pendingBytes.Add(int64(bytes))
}
