package kv

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/meshnode/meshnode/internal/disk"
)

func TestCompactionKeepsConcurrentWrites(t *testing.T) {
	eachFile(t, func(t *testing.T, fsys disk.FS, path string) {
		const keys = 2000
		db, _ := open(t, fsys, path)
		want, rnd := reference{}, rand.New(rand.NewPCG(1, 2))
		write := func(n int, keep float64) {
			for range n {
				it := Item{Key: fmt.Sprint("k", rnd.IntN(keys))}
				if delete(want, it.Key); rnd.Float64() < keep {
					it.Value = fmt.Appendf(nil, "%1000d", rnd.Int())
					want[it.Key] = it
				}
				db.Put(it)
			}
			checkpoint(t, db, 1)
		}
		write(2*keys, 1)
		write(2*keys, 0.1)
		write(1, 0)
		before, snapshot := db.Size(), must(db.Snapshot(1))
		if fsys == disk.System() && db.Reusable() < before/2 {
			t.Errorf("%d of %d bytes are reusable", db.Reusable(), before)
		}
		if err := db.BeginCompaction(fsys, path+".new", 16<<10); err != nil {
			t.Fatal(err)
		}
		for steps := 0; !must(db.FinishCompaction(path)); steps++ {
			if write(20, 0.2); steps == 50 { // long after all items were copied
				if err := snapshot.Read(func(*View) {}); err != nil {
					t.Fatal(err)
				}
				snapshot.Close()
				snapshot = nil
			}
		}
		if snapshot != nil || fsys == disk.System() && db.Size() > before/3 {
			t.Errorf("the file has %d of %d bytes; a snapshot is open: %t", db.Size(), before, snapshot != nil)
		}
		write(20, 0.5)
		_ = db.Close()
		db, _ = open(t, fsys, path) // verifies the digest
		view := must(db.View(1))
		defer view.Close()
		if err := want.differs(view, "k", ""); err != nil {
			t.Error(err)
		}
	})
}
