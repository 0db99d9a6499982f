package kv

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"
)

// BeginCheckpoint freezes the memtable. write saves it and meta atomically, and deletes some of the
// items that have expired at now. It may run on another goroutine while the database is in use.
// When it has succeeded, call EndCheckpoint. If it fails, close the database.
func (db *DB) BeginCheckpoint(meta []byte, now int64) (write func() error) {
	frozen := db.active
	db.frozen = frozen
	db.active = newMemtable(len(frozen.items))
	db.bytes = 0

	// write must not read these fields, which may change while it runs.
	compaction := db.compaction
	tight := db.tight
	return func() error {
		return Guard(func() error {
			keys := slices.AppendSeq(make([]string, 0, len(frozen.items)), maps.Keys(frozen.items))
			slices.Sort(keys)
			keys, err := db.writeImmutable(frozen, keys, now)
			if err != nil {
				return err
			}
			if err := db.save(frozen, keys, meta, now, tight); err != nil {
				return err
			}
			if compaction != nil {
				compaction.err = Guard(func() error { return compaction.step(db, frozen, now) })
			}
			return nil
		})
	}
}

const (
	largeValue = 4 << 10 // bytes; a page
	expired    = -1      // an Item.Expires that has always passed
)

// SetTight tells later checkpoints whether the file has little room to grow. They then replace a large item
// by an empty, expired one instead of deleting it. A deletion merges neighboring leaves, which then fit
// into none of the gaps that it leaves.
func (db *DB) SetTight(tight bool) { db.tight = tight }

// EndCheckpoint releases the frozen memtable.
func (db *DB) EndCheckpoint() { db.frozen = newMemtable(0) }

// Checkpoint makes a checkpoint on the calling goroutine.
func (db *DB) Checkpoint(meta []byte, now int64) error {
	defer db.EndCheckpoint()
	return db.BeginCheckpoint(meta, now)()
}

// A checkpoint checks sweepRatio items of a table for each expiring one that it adds. That bounds
// the share of expired items in the table, without an index by expiry.
const sweepRatio = 3

// save writes meta and the given keys of frozen in one transaction.
func (db *DB) save(frozen *memtable, keys []string, meta []byte, now int64, tight bool) error {
	db.fileLock <- struct{}{}
	defer func() { <-db.fileLock }()
	changes, err := db.prepare(frozen, keys, now, tight)
	if err != nil {
		return err
	}
	db.meta = meta

	key := []byte(metaKey)
	value := binary.LittleEndian.AppendUint64(nil, db.digest)
	value = append(value, meta...)
	changes = append(changes, change{key: key, value: new(arena).seal(key, value, 0)})
	return db.file.write(changes)
}

// prepare returns the changes to the file, and updates the digest.
func (db *DB) prepare(frozen *memtable, keys []string, now int64, tight bool) ([]change, error) {
	view, err := db.file.begin()
	if err != nil {
		return nil, err
	}
	defer view.close()

	file := finder{cursor: view.cursor()}
	changes := make([]change, 0, 2*len(keys))
	var memory arena
	var expiring [256]int // This counts the expiring items by table, which is the first byte of a key.
	for _, key := range keys {
		it := frozen.items[key]
		next := change{key: append(memory.alloc(len(key)), key...)}
		old := file.find(next.key)
		exists := old != nil
		if exists {
			db.account(next.key, -checksums(old))
		}
		if it.live(now) {
			next.value = memory.seal(next.key, it.Value, it.Expires)
		} else if tight && exists && len(old) > largeValue {
			next.value = memory.seal(next.key, nil, expired)
		}
		if next.value != nil {
			db.account(next.key, checksums(next.value))
		}
		if exists || next.value != nil {
			changes = append(changes, next)
		}
		if it.Expires != 0 {
			expiring[it.Key[0]]++
		}
	}

	for table, n := range expiring {
		if n > 0 {
			_ = Guard(func() error { // Damage ends only the sweep. The next scrub reports it.
				db.sweep(&changes, file.cursor, byte(table), sweepRatio*n, frozen, now)
				return nil
			})
		}
	}
	return changes, nil
}

// sweep appends the deletions of the expired items among the table's next limit items. At the end
// of the table it stops, and the next sweep starts over.
func (db *DB) sweep(changes *[]change, c cursor, table byte, limit int, frozen *memtable, now int64) {
	var memory arena
	from := db.sweepFrom[table]
	delete(db.sweepFrom, table)
	if from == nil {
		from = []byte{table}
	}
	for k, stored := seek(c, from); k != nil && k[0] == table; k, stored = c.Next() {
		if limit <= 0 {
			db.sweepFrom[table] = bytes.Clone(k)
			break
		}
		limit--

		// An item that stays needs no verification, so this first reads the expiry without one.
		if expires, _ := binary.Varint(stored[checksumsSize:]); expires > now || expires == 0 || !isIntact(k, stored) {
			continue
		}
		if _, rewritten := frozen.items[string(k)]; !rewritten {
			db.account(k, -checksums(stored))
			*changes = append(*changes, change{key: append(memory.alloc(len(k)), k...)})
		}
	}
}
