package kv

import (
	"cmp"

	"github.com/google/btree"
)

// memtable holds the latest write of each key. It orders a table's keys as they arrive, so that no scan has to
// order them all. The exception is a table whose first item expires: results are many, and are only looked up.
//
// Invariant: each tree in sorted holds exactly the keys in items that belong to its table. A
// checkpoint reads only items, so scans may go on during it.
type memtable struct {
	items   map[string]Item
	sorted  map[byte]any // by table; read it with sortedKeys
	used    [256]bool    // by table: items has a key of it
	skipped int          // see DB.Skipped
}

func newMemtable(size int) *memtable {
	return &memtable{items: make(map[string]Item, size), sorted: make(map[byte]any)}
}

// sortedKeys returns a table's tree, or nil. No field or method of memtable has that type, because every package
// that reaches a DB would then compile the tree again.
func sortedKeys(m *memtable, table byte) *btree.BTreeG[string] {
	keys, _ := m.sorted[table].(*btree.BTreeG[string])
	return keys
}

func (m *memtable) put(it Item) {
	if table := it.Key[0]; !m.used[table] {
		m.used[table] = true
		if it.Expires == 0 {
			m.sorted[table] = btree.NewOrderedG[string](32)
		}
	}
	before := len(m.items)
	m.items[it.Key] = it
	if len(m.items) > before { // the key is new
		if keys := sortedKeys(m, it.Key[0]); keys != nil {
			keys.ReplaceOrInsert(it.Key)
		}
	}
}

// forget removes a key, without a tombstone.
func (m *memtable) forget(key string) {
	delete(m.items, key)
	if keys := sortedKeys(m, key[0]); keys != nil {
		keys.Delete(key)
	}
}

// next returns the key of the span that follows previous, or the first if that is empty. It returns "" if there is none.
func (m *memtable) next(s span, previous string) (found string) {
	if !m.used[s.from[0]] {
		return ""
	}
	keys := sortedKeys(m, s.from[0])
	if keys == nil {
		keys = btree.NewOrderedG[string](32)
		for key := range m.items {
			if key[0] == s.from[0] {
				keys.ReplaceOrInsert(key)
			}
		}
		m.sorted[s.from[0]] = keys
	}
	visit := func(key string) bool {
		if key == previous || key == s.to {
			return true
		}
		found = key
		return false
	}
	if s.reverse {
		keys.DescendLessOrEqual(cmp.Or(previous, s.to), visit)
	} else {
		keys.AscendGreaterOrEqual(cmp.Or(previous, s.from), visit)
	}
	return s.filter(found)
}
