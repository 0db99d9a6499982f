package kv

import (
	"bytes"

	"github.com/meshnode/meshnode/internal/disk"
)

// compaction copies the items to a new file, a part with each checkpoint. It holds no snapshot between
// them, so its memory is bounded and the old file does not grow.
//
// Invariant: after a checkpoint, target has the same metadata as the file, and the same live items before
// next, or all of them if next is nil. That does not hold once err is set.
type compaction struct {
	fsys      disk.FS
	path      string
	target    *DB
	stepBytes int
	next      []byte
	sum       uint64 // of the checksums before next, as for DB.digest
	err       error  // it ends the compaction, but not the database
}

// BeginCompaction makes each checkpoint copy about stepBytes to a new file at path. Call FinishCompaction
// after each. No checkpoint or compaction may be running.
func (db *DB) BeginCompaction(fsys disk.FS, path string, stepBytes int) error {
	_ = fsys.Remove(path) // it exists only after a crash
	target, _, err := Open(fsys, path)
	if err == nil {
		db.compaction = &compaction{
			fsys:      fsys,
			path:      path,
			target:    target,
			stepBytes: stepBytes,
			next:      []byte(metaKey + "\x00"),
		}
	}
	return err
}

// step repeats the changes of a checkpoint in the target, and copies the next items of source.
func (c *compaction) step(source *DB, changed *memtable, now int64) error {
	for key, it := range changed.items {
		if c.next == nil || key < string(c.next) {
			c.target.Put(it)
		}
	}
	if c.next != nil {
		view, err := source.file.begin()
		if err != nil {
			return err
		}
		defer view.close() // the copied values point into it
		cursor := view.cursor()
		k, stored := seek(cursor, c.next)
		for size := 0; k != nil && size < c.stepBytes; k, stored = cursor.Next() {
			c.target.Put(decode(k, stored))
			c.sum += checksums(stored)
			size += len(k) + len(stored)
		}
		if c.next = bytes.Clone(k); k == nil && c.sum != source.digest {
			return ErrDigest
		}
	}
	return c.target.Checkpoint(source.meta, now)
}

// Compaction reports whether a compaction is in progress, whether it has items left to copy, and why it has
// failed. No checkpoint may be running.
func (db *DB) Compaction() (running, copying bool, err error) {
	if c := db.compaction; c != nil {
		return true, c.next != nil, c.err
	}
	return false, false, nil
}

// FinishCompaction replaces the file at path by the new one, if that is complete and no snapshot reads
// the old one. No checkpoint may be running. After an error, the database is closed.
func (db *DB) FinishCompaction(path string) (done bool, err error) {
	c := db.compaction
	if c.next != nil || c.err != nil {
		return false, nil
	}
	for range db.snapshots.Range {
		return false, nil
	}
	db.fileLock <- struct{}{}
	defer func() { <-db.fileLock }()
	db.scrub = nil
	db.compaction = nil
	_ = db.file.close() // all its writes are synced
	if err := c.target.Move(c.fsys, c.path, path); err != nil {
		return false, err
	}
	db.file = c.target.file
	db.digest = c.target.digest
	return true, nil
}

// AbortCompaction deletes the new file, if there is one. No checkpoint may be running.
func (db *DB) AbortCompaction() {
	if c := db.compaction; c != nil {
		db.compaction = nil
		_ = c.target.Close()
		_ = c.fsys.Remove(c.path)
	}
}
