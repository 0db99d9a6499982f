// Package kv is the state database of a replica: an ordered map whose items can expire. Writes go to
// a memtable, and a checkpoint moves the memtable to the file in one transaction, together with the
// caller's metadata. The file is a bbolt database, or a model of one in the simulator.
//
// bbolt has no checksums, so this package adds them: one for each key and each value, and a digest
// of all items, which every pass over the whole file verifies. Reads report corruption by a panic, as bbolt's do. Run them under
// Guard.
//
// A key is not empty. Its first byte, which is neither 0 nor 255, names its table.
package kv

import (
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/disk"
)

// Item is a key with its value.
type Item struct {
	Key     string
	Value   []byte // nil only in the tombstones of a memtable
	Expires int64  // the time from which the item does not exist; 0 means never
}

func (it Item) live(now int64) bool { return it.Value != nil && (it.Expires == 0 || it.Expires > now) }

// file is an ordered map on a disk. Its methods are safe for concurrent use.
type file interface {
	// begin returns a consistent view, which later writes do not change.
	begin() (fileView, error)
	// write applies changes to distinct keys atomically and durably.
	write(changes []change) error
	// reread drops a part of the file from the page cache, and reads it from the disk.
	reread(offset, size int64) error
	// beginPageCheck must not run beside a write, but its result may. That verifies the structure, and must be called.
	beginPageCheck() (finish func() error, _ error)
	size() int64
	// reusable returns the part of size that holds no items, as of the latest write.
	reusable() int64
	close() error
}

// openMode says what openFile may assume.
type openMode uint8

const (
	untrusted openMode = iota // it may be damaged or missing
	trusted                   // this process has just written it
	readOnly                  // it is known to be damaged
)

type fileView interface {
	cursor() cursor
	close()
}

// cursor is the subset of bbolt.Cursor that this package uses. A nil key means that there is none.
type cursor interface {
	Seek(key []byte) (k, v []byte)
	Next() (k, v []byte)
	Prev() (k, v []byte)
	Last() (k, v []byte)
}

// change sets a key, or deletes it if value is nil.
type change struct{ key, value []byte }

// metaKey is the reserved key of the checkpoint record: the digest of all items, then the metadata.
const metaKey = "\x00"

// DB is an open database. One goroutine must call all its methods.
//
// Invariant: an item's current value is in the first of active, frozen and file that has its key.
// frozen is empty except during a checkpoint, which owns meta, digest, sweepFrom and *compaction.
type DB struct {
	itemsRead atomic.Uint64

	file   file
	active *memtable
	frozen *memtable
	bytes  int // written to active

	meta      []byte          // of the latest checkpoint
	digest    uint64          // the sum of the checksums of the file's items
	sweepFrom map[byte][]byte // by table: where the next search for expired items starts

	tight      bool        // see SetTight
	compaction *compaction // nil unless one is in progress

	damage Damage // as of Open
	trial  *trial // nil except during Try

	// fileLock keeps the steps of a scrub apart from changes of file and digest, and guards the two fields below. It is no
	// mutex, because a simulated disk takes virtual time.
	fileLock chan struct{}
	scrub    *walker // nil unless one is in progress
	closed   bool

	snapshots sync.Map // the set of open *Snapshot
}

func newDB() *DB {
	return &DB{active: newMemtable(0), frozen: newMemtable(0), sweepFrom: make(map[byte][]byte), fileLock: make(chan struct{}, 1)}
}

// Open opens or creates the database at path, and verifies all of it. meta is that of the latest
// checkpoint, or nil. If only known items are damaged, it succeeds; see DB.Damage. After other damage, the error wraps
// disk.ErrCorrupt.
func Open(fsys disk.FS, path string) (db *DB, meta []byte, err error) {
	db = newDB()
	err = Guard(func() (err error) {
		db.file, err = openFile(fsys, path, untrusted)
		if err == nil {
			err = db.verify()
		}
		return err
	})
	if err != nil {
		if db.file != nil {
			_ = db.file.close()
		}
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	return db, db.meta, nil
}

// Put sets an item, and retains its Value, or deletes it if that is nil.
func (db *DB) Put(it Item) {
	if t := db.trial; t != nil {
		t.touch(it.Key)
		if _, saved := t.previous[it.Key]; !saved {
			t.previous[it.Key] = db.active.items[it.Key]
		}
	}
	db.active.put(it)
	db.bytes += len(it.Key) + len(it.Value)
}

func (db *DB) Delete(key string) { db.Put(Item{Key: key}) }

// Dirty returns the number of keys and of bytes that were written since the last checkpoint began.
func (db *DB) Dirty() (keys, size int) { return len(db.active.items), db.bytes }

// Skipped returns how often scans have passed over a tombstone that the next checkpoint removes.
func (db *DB) Skipped() int { return db.active.skipped }

// Size returns the size of the file in bytes.
func (db *DB) Size() int64 { return db.file.size() }

// Reusable returns the bytes of the file that hold no items. Later writes fill them, and a compaction
// returns them to the volume.
func (db *DB) Reusable() int64 { return db.file.reusable() }

// Close closes all snapshots and the file. No checkpoint may be running. Writes since the last
// checkpoint are lost.
func (db *DB) Close() error {
	for s := range db.snapshots.Range {
		s.(*Snapshot).Close()
	}
	db.AbortCompaction()
	db.whileLocked(func() { db.closed = true })
	return db.file.close()
}

// Move renames the database's file, which replaces any file at the new path. After an error the
// database is closed.
func (db *DB) Move(fsys disk.FS, from, to string) error {
	if err := db.Close(); err != nil { // Windows cannot rename an open file
		return err
	}
	if err := fsys.Rename(from, to); err != nil {
		return err
	}
	if err := fsys.SyncDir(filepath.Dir(to)); err != nil {
		return err
	}
	return Guard(func() (err error) {
		db.file, err = openFile(fsys, to, trusted)
		db.closed = err != nil
		return err
	})
}
