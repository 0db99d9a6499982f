package kv

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/meshnode/meshnode/internal/disk"
)

// TestMistakeFullDisks shows the room that this saves.
func TestTightDeletionLeavesAnInvisibleItem(t *testing.T) {
	const keys, size = 10, 64 << 10
	path := filepath.Join(t.TempDir(), "db")
	db, _, err := Open(disk.System(), path)
	if err != nil {
		t.Fatal(err)
	}
	put := func(i int, value []byte) {
		db.Put(Item{Key: fmt.Sprintf("k%02d", i), Value: value})
		if err := db.Checkpoint([]byte("meta"), 1); err != nil {
			t.Fatal(err)
		}
	}
	for i := range keys {
		put(i, make([]byte, size))
	}
	db.SetTight(true)
	for i := range keys {
		put(i*7%keys, nil)
	}
	_ = db.Close()
	if db, _, err = Open(disk.System(), path); err != nil { // it verifies the digest
		t.Fatal(err)
	}
	defer db.Close()
	view, err := db.View(1)
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	file, err := db.file.begin()
	if err != nil {
		t.Fatal(err)
	}
	defer file.close()
	if it := decode(file.cursor().Seek([]byte("k07"))); it.Key != "k07" || len(it.Value) > 0 {
		t.Errorf("the file has %d bytes under %q", len(it.Value), it.Key)
	}
	if it, ok := view.Get("k07"); ok {
		t.Errorf("a deleted item is visible: %+v", it)
	}
}
