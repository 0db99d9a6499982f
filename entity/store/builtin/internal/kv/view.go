package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"iter"
	"maps"
	"sync"
)

// View reads the items that have not expired at a fixed time. The values that it returns must not be
// modified, and are valid until Close.
type View struct {
	memtables [2]*memtable // newest first
	file      fileView
	lookup    finder
	key       []byte // a buffer for lookup
	now       int64
	trial     *trial
	db        *DB
	read      uint64 // items
}

// View returns a view that also shows later writes. Close it before the next checkpoint begins.
func (db *DB) View(now int64) (*View, error) {
	f, err := db.file.begin()
	if err != nil {
		return nil, err
	}
	return &View{
		memtables: [2]*memtable{db.active, db.frozen},
		file:      f,
		lookup:    finder{cursor: f.cursor()},
		now:       now,
		trial:     db.trial,
		db:        db,
	}, nil
}

func (v *View) Close() {
	v.db.itemsRead.Add(v.read)
	v.file.close()
}

// TakeItemsRead returns how many items the views have read that were closed since its previous call.
func (db *DB) TakeItemsRead() uint64 { return db.itemsRead.Swap(0) }

func (v *View) Get(key string) (it Item, ok bool) {
	v.trial.touch(key)
	v.read++
	for _, m := range v.memtables {
		if it, ok := m.items[key]; ok {
			return it, it.live(v.now)
		}
	}
	v.key = append(v.key[:0], key...)
	if stored := v.lookup.find(v.key); stored != nil {
		it.Key = key
		it.Value, it.Expires = unseal(v.key, stored)
	}
	return it, it.live(v.now)
}

// Scan returns the items whose keys have the prefix and are at least from, in order. The prefix
// must not be empty, and the database must not be written meanwhile.
func (v *View) Scan(prefix, from string) iter.Seq[Item] {
	return v.Range(max(prefix, from), PrefixEnd(prefix), false)
}

// Seek returns the first key with the prefix that is at least from, or "". Its item may be deleted or expired, so
// unlike that of Scan, its cost does not grow with the number of tombstones.
func (v *View) Seek(prefix, from string) string {
	keys := span{from: max(prefix, from), to: PrefixEnd(prefix)}
	file := fileScan{span: keys, cursor: v.file.cursor()}
	first := file.first()
	for _, m := range v.memtables {
		if key := m.next(keys, ""); key != "" && (first == "" || key < first) {
			first = key
		}
	}
	return first
}

// PrefixEnd returns the lowest key that follows all keys with the prefix.
func PrefixEnd(prefix string) string {
	end := []byte(prefix)
	for end[len(end)-1] == 0xff {
		end = end[:len(end)-1]
	}
	end[len(end)-1]++
	return string(end)
}

// Range returns the items of one table from the key from up to, but not including, to. The database must not
// be written meanwhile.
func (v *View) Range(from, to string, reverse bool) iter.Seq[Item] {
	return func(yield func(Item) bool) {
		keys := span{from: from, to: to, reverse: reverse}
		file := fileScan{span: keys, cursor: v.file.cursor()}

		// heads has the next key of each layer, newest first. It is empty when the layer is exhausted.
		const fileLayer = 2
		heads := [...]string{v.memtables[0].next(keys, ""), v.memtables[1].next(keys, ""), file.first()}
		for {
			// Take the first key in the order of the scan. If several layers have it, the newest one counts.
			var key string
			var layer int
			for i, head := range heads {
				if head != "" && (key == "" || keys.precedes(head, key)) {
					key = head
					layer = i
				}
			}

			it := Item{Key: key}
			switch {
			case key == "":
				return
			case layer < fileLayer:
				it = v.memtables[layer].items[key]
			default:
				it.Value, it.Expires = unseal(file.key, file.stored)
			}
			v.trial.touch(key)
			v.read++
			if it.Value == nil {
				v.memtables[layer].skipped++
			} else if it.live(v.now) && !yield(it) {
				return
			}

			for i, m := range v.memtables {
				if heads[i] == key {
					heads[i] = m.next(keys, key)
				}
			}
			if heads[fileLayer] == key {
				heads[fileLayer] = file.next()
			}
		}
	}
}

// span holds the arguments of View.Range.
type span struct {
	from    string
	to      string
	reverse bool
}

// precedes reports whether a scan of the span reaches a before b.
func (s span) precedes(a, b string) bool {
	if s.reverse {
		return a > b
	}
	return a < b
}

// filter returns key if it is in the span, and otherwise "".
func (s span) filter(key string) string {
	if key < s.from || key >= s.to {
		return ""
	}
	return key
}

// fileScan returns the file's keys in a span, and then "". It reads no values, which may be large.
type fileScan struct {
	span
	cursor cursor
	// key and stored are those of the current item.
	key    []byte
	stored []byte
}

func (f *fileScan) first() string {
	if !f.reverse {
		return f.set(seek(f.cursor, []byte(f.from)))
	}
	if k, _ := seek(f.cursor, []byte(f.to)); k == nil {
		return f.set(f.cursor.Last())
	}
	return f.next()
}

func (f *fileScan) next() string {
	if f.reverse {
		return f.set(f.cursor.Prev())
	}
	return f.set(f.cursor.Next())
}

func (f *fileScan) set(key, stored []byte) string {
	f.key = key
	f.stored = stored
	if key != nil && !isKeyIntact(key, stored) {
		panic(corruption("a key has a wrong checksum"))
	}
	return f.filter(string(key))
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
		v.memtables[i].used = m.used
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
const (
	checksumSize  = 4
	checksumsSize = 2 * checksumSize
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// checksums returns both CRCs of a stored value as one number. DB.digest is the sum of these.
func checksums(stored []byte) uint64 {
	if len(stored) <= checksumsSize {
		panic(corruption("an item is too short"))
	}
	return binary.LittleEndian.Uint64(stored)
}

// arena allocates the small keys and values of a checkpoint in blocks.
type arena []byte

// alloc returns an empty slice with a capacity of n.
func (a *arena) alloc(n int) []byte {
	if n > largeValue {
		return make([]byte, 0, n)
	}
	if n > len(*a) {
		*a = make([]byte, 4*largeValue)
	}
	b := (*a)[:0:n]
	*a = (*a)[n:]
	return b
}

// seal returns the form that an item's value has in the file.
func (a *arena) seal(key, value []byte, expires int64) []byte {
	b := a.alloc(checksumsSize + binary.MaxVarintLen64 + len(value))[:checksumsSize]
	b = binary.AppendVarint(b, expires)
	b = append(b, value...)
	binary.LittleEndian.PutUint32(b, checksum(key))
	binary.LittleEndian.PutUint32(b[checksumSize:], checksum(b[checksumsSize:]))
	return b
}

// unseal reverses seal. It panics if the item is damaged, so it must run under Guard.
func unseal(key, stored []byte) (value []byte, expires int64) {
	if !isIntact(key, stored) {
		panic(corruption("an item has a wrong checksum"))
	}
	expires, n := binary.Varint(stored[checksumsSize:])
	return stored[checksumsSize+n:], expires
}

func isIntact(key, stored []byte) bool {
	return isKeyIntact(key, stored) && binary.LittleEndian.Uint32(stored[checksumSize:]) == checksum(stored[checksumsSize:])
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

// finder looks up keys in a view of the file. It remembers the gap around the latest missing key, because the
// keys of new results and appended rows fall into the same one.
type finder struct {
	cursor cursor
	// missed means that a lookup has missed, so that there is a gap.
	missed bool
	// before and after are the keys that bound the gap. Each is nil at its end of the file.
	before []byte
	after  []byte
}

// inGap reports whether the key is in the latest gap, and so is known to be missing.
func (f *finder) inGap(key []byte) bool {
	if !f.missed || bytes.Compare(key, f.before) <= 0 {
		return false
	}
	return f.after == nil || bytes.Compare(key, f.after) < 0
}

// find returns the stored value of a key, or nil.
func (f *finder) find(key []byte) []byte {
	if f.inGap(key) {
		return nil
	}
	found, stored := f.cursor.Seek(key)
	if bytes.Equal(found, key) {
		return stored
	}

	f.before = verifyGap(f.cursor, key, found, stored)
	f.after = found
	f.missed = true
	return nil
}

// seek moves c to the first key that is at least key.
func seek(c cursor, key []byte) (found, stored []byte) {
	found, stored = c.Seek(key)
	if !bytes.Equal(found, key) {
		verifyGap(c, key, found, stored)
	}
	return found, stored
}

// verifyGap verifies both neighbors of a missing key, because a damaged key or branch page can mislead the
// search past an existing item. c is at the higher one, after. It returns the lower one. Either may be nil.
func verifyGap(c cursor, key, after, storedAfter []byte) (before []byte) {
	var storedBefore []byte
	if after == nil {
		before, storedBefore = c.Last()
	} else {
		// Look back, and then return the cursor to where it was.
		before, storedBefore = c.Prev()
		if before != nil {
			c.Next()
		} else {
			c.Seek(key)
		}
	}

	afterFits := after == nil || (isKeyIntact(after, storedAfter) && bytes.Compare(after, key) >= 0)
	beforeFits := before == nil || (isKeyIntact(before, storedBefore) && bytes.Compare(before, key) < 0)
	if !afterFits || !beforeFits {
		panic(corruption("a search has reached the wrong item"))
	}
	return before
}
