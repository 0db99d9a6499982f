package kv

import (
	"fmt"

	"github.com/meshnode/meshnode/internal/disk"
)

// OpenDamaged opens what is left of a file, and never writes to it. meta is nil if that is lost. Do not make a checkpoint.
func OpenDamaged(fsys disk.FS, path string) (db *DB, meta []byte, err error) {
	db = newDB()
	err = Guard(func() (err error) {
		db.file, err = openFile(fsys, path, readOnly)
		return err
	})
	if err != nil {
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	if err := Guard(db.verify); err != nil {
		db.damage.Err = err
		db.damage.Unproven = true
	}
	return db, db.meta, nil
}

// WalkFile passes the intact items of a range in the file to item, even expired ones, and returns the gaps in between. It
// omits the gap of one item that the memtable has rewritten. It may run on any goroutine while the database is not written.
func (db *DB) WalkFile(keys Gap, item func(Item) error) (gaps []Gap, err error) {
	var failed error
	w := walker{next: keys.From}
	w.item = func(key, stored []byte) bool {
		if !keys.Contains(string(key)) {
			return false
		}
		failed = item(decode(key, stored))
		return failed == nil
	}
	w.gap = func(g Gap) {
		_, rewritten := db.active.items[g.From]
		if g, ok := g.Clip(keys); ok && (!rewritten || !g.IsOneItem()) {
			gaps = append(gaps, g)
		}
	}
	err = Guard(func() error {
		view, err := db.file.begin()
		if err != nil {
			return err
		}
		defer view.close()
		w.walk(view)
		return failed
	})
	return gaps, err
}

// WalkMemtable is WalkFile for the later writes, in any order. A deleted item has a nil Value.
func (db *DB) WalkMemtable(keys Gap, item func(Item) error) error {
	for key, it := range db.active.items {
		if !keys.Contains(key) {
			continue
		}
		if err := item(it); err != nil {
			return err
		}
	}
	return nil
}
