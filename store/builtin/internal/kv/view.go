package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"iter"
	"maps"
	"strings"
	"sync"
)

// View reads the items that have not expired at a fixed time. The values that it returns must not be
// modified, and are valid until Close.
type View struct {
	memtables [2]*memtable // newest first
	file      fileView
	lookup    cursor
	key       []byte // a buffer for lookup
	now       int64
}

// View returns a view that also shows later writes. Close it before the next checkpoint begins.
func (db *DB) View(now int64) (*View, error) {
	f, err := db.file.begin()
	if err != nil {
		return nil, err
	}
	return &View{memtables: [2]*memtable{db.active, db.frozen}, file: f, lookup: f.cursor(), now: now}, nil
}

func (v *View) Close() { v.file.close() }

func (v *View) Get(key string) (it Item, ok bool) {
	for _, m := range v.memtables {
		if it, ok := m.items[key]; ok {
			return it, it.live(v.now)
		}
	}
	v.key = append(v.key[:0], key...)
	if k, stored := seek(v.lookup, v.key); string(k) == key {
		it.Key = key
		it.Value, it.Expires = unseal(k, stored)
	}
	return it, it.live(v.now)
}

// Scan returns the items whose keys have the prefix and are at least from, in order. The prefix
// must not be empty, and the database must not be written meanwhile.
func (v *View) Scan(prefix, from string) iter.Seq[Item] {
	return func(yield func(Item) bool) {
		from := max(prefix, from)
		c := v.file.cursor()
		// The next item of each layer, newest first. Its key is empty when the layer is exhausted.
		heads := [...]Item{v.memtables[0].first(from), v.memtables[1].first(from), decode(seek(c, []byte(from)))}
		for {
			var next Item
			for _, h := range heads {
				if h.Key != "" && (next.Key == "" || h.Key < next.Key) {
					next = h
				}
			}
			if !strings.HasPrefix(next.Key, prefix) { // or all layers are exhausted
				return
			}
			if next.live(v.now) && !yield(next) {
				return
			}
			for i, m := range v.memtables {
				if heads[i].Key == next.Key {
					heads[i] = m.first(next.Key + "\x00")
				}
			}
			if heads[2].Key == next.Key {
				heads[2] = decode(c.Next())
			}
		}
	}
}

// Snapshot is a view that later writes do not change. It is safe for concurrent use. While it is
// open, the file grows with each checkpoint.
type Snapshot struct {
	db   *DB
	mu   sync.Mutex
	view *View // nil once closed
}

// Snapshot returns a snapshot, which the caller must close.
func (db *DB) Snapshot(now int64) (*Snapshot, error) {
	v, err := db.View(now)
	if err != nil {
		return nil, err
	}
	for i, m := range v.memtables {
		v.memtables[i] = newMemtable(len(m.items))
		maps.Copy(v.memtables[i].items, m.items)
	}
	s := &Snapshot{db: db, view: v}
	db.snapshots.Store(s, nil)
	return s, nil
}

// Read calls f under Guard. f must not block, because closing the database waits for it.
func (s *Snapshot) Read(f func(*View)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.view == nil {
		return errors.New("the state database was closed")
	}
	return Guard(func() error {
		f(s.view)
		return nil
	})
}

// Close releases the snapshot. Further calls do nothing.
func (s *Snapshot) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.view != nil {
		s.view.Close()
		s.view = nil
		s.db.snapshots.Delete(s)
	}
}

// A value in the file is: u32 CRC-32C of the key, u32 CRC-32C of the rest, varint expiry, value.
const checksumsSize = 8

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// checksums returns both CRCs of a stored value as one number. DB.digest is the sum of these.
func checksums(stored []byte) uint64 { return binary.LittleEndian.Uint64(stored) }

func seal(key, value []byte, expires int64) []byte {
	b := make([]byte, checksumsSize, checksumsSize+binary.MaxVarintLen64+len(value))
	b = append(binary.AppendVarint(b, expires), value...)
	binary.LittleEndian.PutUint32(b, checksum(key))
	binary.LittleEndian.PutUint32(b[4:], checksum(b[checksumsSize:]))
	return b
}

func unseal(key, stored []byte) (value []byte, expires int64) {
	if !isKeyIntact(key, stored) || binary.LittleEndian.Uint32(stored[4:]) != checksum(stored[checksumsSize:]) {
		panic("an item has a wrong checksum")
	}
	expires, n := binary.Varint(stored[checksumsSize:])
	return stored[checksumsSize+n:], expires
}

func isKeyIntact(key, stored []byte) bool {
	return len(stored) > checksumsSize && binary.LittleEndian.Uint32(stored) == checksum(key)
}

func decode(key, stored []byte) (it Item) {
	if key != nil {
		it.Key = string(key)
		it.Value, it.Expires = unseal(key, stored)
	}
	return it
}

// seek moves c to the first key that is at least key. If that is another key, seek verifies both
// neighbors, because a damaged key or branch page can mislead the search past an existing item.
func seek(c cursor, key []byte) (k, stored []byte) {
	if k, stored = c.Seek(key); bytes.Equal(k, key) {
		return k, stored
	}
	var before, storedBefore []byte
	if k == nil {
		before, storedBefore = c.Last()
	} else if before, storedBefore = c.Prev(); before != nil {
		c.Next()
	} else {
		c.Seek(key)
	}
	if k != nil && (!isKeyIntact(k, stored) || bytes.Compare(k, key) < 0) ||
		before != nil && (!isKeyIntact(before, storedBefore) || bytes.Compare(before, key) >= 0) {
		panic("a search has reached the wrong item")
	}
	return k, stored
}
