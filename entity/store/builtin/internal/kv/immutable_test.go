package kv

import (
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/internal/disk"
)

// failingFile fails after a number of writes.
type failingFile struct {
	file
	left int
}

func (f *failingFile) write(changes []change) error {
	if f.left--; f.left < 0 {
		return syscall.EIO
	}
	return f.file.write(changes)
}

func TestInterruptedCheckpointOnlyAddsImmutableItems(t *testing.T) {
	eachFile(t, func(t *testing.T, fsys disk.FS, path string) {
		db, _ := open(t, fsys, path)
		db.Put(Item{Key: "b0", Value: []byte{}})
		checkpoint(t, db, 1)
		for i, want := range []string{"1 [b0 b1 b2]", "1 [b0 b1 b2 b3 b4]", "2 [a b1 b2 b3 b4 b5]"} {
			db.Put(Item{Key: "a", Value: []byte{}})
			db.Delete("b0")
			for n := range 5 {
				db.Put(Item{Key: fmt.Sprint("b", n+1), Value: make([]byte, stepBytes/2)})
			}
			db.file = &failingFile{db.file, i + 1}
			_, _ = db.Checkpoint([]byte("2"), 2), db.Close()
			var meta []byte
			var keys []string
			db, meta = open(t, fsys, path)
			view := must(db.View(2))
			for _, it := range slices.AppendSeq(slices.Collect(view.Scan("a", "")), view.Scan("b", "")) {
				keys = append(keys, it.Key)
			}
			view.Close()
			if got := fmt.Sprintf("%s %s", meta, keys); got != want {
				t.Errorf("after %d writes: got %s; want %s", i+1, got, want)
			}
		}
	})
}
