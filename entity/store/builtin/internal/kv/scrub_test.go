package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/disk"
)

func fillNumbered(t *testing.T, db *DB, count, size int) {
	for i := range count {
		db.Put(Item{Key: fmt.Sprintf("k%05d", i), Value: append(fmt.Appendf(nil, "value%05d", i), make([]byte, size)...)})
	}
	checkpoint(t, db, 1)
}

func TestScrubBesideWritesFindsNothing(t *testing.T) {
	db, _ := open(t, disk.System(), filepath.Join(t.TempDir(), "db"))
	defer db.Close()
	fillNumbered(t, db, 10_000, 1000)
	steps := 0
	found, err := db.Scrub(func() bool {
		steps++
		for i := steps; i < 10_000; i += 500 {
			db.Delete(fmt.Sprintf("k%05d", i))
			db.Put(Item{Key: fmt.Sprintf("k%05d+", i), Value: []byte("new")})
		}
		checkpoint(t, db, 1)
		return true
	})
	if found.Err != nil || err != nil || steps < 3 {
		t.Errorf("%v and %v after %d steps", found.Err, err, steps)
	}
}

func TestEveryCopyNoticesALostItem(t *testing.T) {
	eachFile(t, func(t *testing.T, fsys disk.FS, path string) {
		db, _ := open(t, fsys, path)
		defer db.Close()
		fillNumbered(t, db, 100, 0)
		must(0, db.file.write([]change{{key: []byte("k00050")}}))
		must(0, db.BeginCompaction(fsys, path+".new", 1<<20))
		checkpoint(t, db, 1)
		_, _, compaction := db.Compaction()
		scrub := must(db.Scrub(func() bool { return true }))
		for name, err := range map[string]error{"compaction": compaction, "scrub": scrub.Err, "snapshot": must(db.Snapshot(1)).Verify()} {
			if !errors.Is(err, ErrDigest) {
				t.Errorf("the %s: %v", name, err)
			}
		}
	})
}

func TestBugIsNoDamage(t *testing.T) {
	var missing *Item
	err := Guard(func() error { return errors.New(missing.Key) })
	if _, ok := errors.AsType[*PanicError](err); !ok || errors.Is(err, disk.ErrCorrupt) {
		t.Error(err)
	}
}

func TestWalkAccountsForEveryItemOfADamagedFile(t *testing.T) {
	const count = 2000
	path := filepath.Join(t.TempDir(), "db")
	db, _ := open(t, disk.System(), path)
	fillNumbered(t, db, count, 20)
	_ = db.Close()
	whole := must(os.ReadFile(path))
	random := rand.New(rand.NewPCG(1, 2))
	page := os.Getpagesize()
	trials := testkit.Size(150, 3000)
	maxUntrusted := trials / 200
	untrusted := 0
	for trial := range trials {
		damaged := slices.Clone(whole)
		leaf := damaged[bytes.Index(whole, fmt.Appendf(nil, "value%05d", random.IntN(count)))/page*page:][:page]
		if trial%3 == 0 {
			clear(leaf)
		} else {
			leaf[random.IntN([]int{32, page}[trial%2])] ^= 1 << random.IntN(8)
		}
		must(0, os.WriteFile(path, damaged, 0o600))
		db, _, err := OpenDamaged(disk.System(), path)
		must(0, err)
		seen := map[string]bool{}
		gaps := must(db.WalkFile(Everything(), func(it Item) error {
			seen[it.Key] = true
			return nil
		}))
		for i := range count {
			key := fmt.Sprintf("k%05d", i)
			if !seen[key] && !slices.ContainsFunc(gaps, func(g Gap) bool { return g.Contains(key) }) && !errors.Is(db.Damage().Err, ErrDigest) {
				t.Fatalf("trial %d: %s has vanished; the gaps are %v", trial, key, gaps)
			}
		}
		if lost := count - len(seen); lost > 3*page/50 {
			// Rarely, a flipped offset points exactly to a later item. A salvage trusts no range of such a copy.
			untrusted++
			if !errors.Is(db.Damage().Err, ErrDigest) || untrusted > maxUntrusted {
				t.Fatalf("trial %d: one page has cost %d items", trial, lost)
			}
		}
		_ = db.Close()
	}
}

// A walk then skips the keys in between, without a gap. ErrDigest keeps a salvage from taking that range for empty.
func TestOffsetThatPointsToALaterItemFailsTheDigest(t *testing.T) {
	const count = 2000
	path := filepath.Join(t.TempDir(), "db")
	db, _ := open(t, disk.System(), path)
	fillNumbered(t, db, count, 20)
	_ = db.Close()
	content := must(os.ReadFile(path))
	// A leaf's element starts with u32 flags, and the u32 distance from the element to its key.
	first := bytes.Index(content, []byte("value00500"))/os.Getpagesize()*os.Getpagesize() + pageHeader
	binary.NativeEndian.PutUint32(content[first+4:], uint32(bytes.Index(content[first:], []byte("k01500"))))
	must(0, os.WriteFile(path, content, 0o600))

	db, _, err := OpenDamaged(disk.System(), path)
	must(0, err)
	defer db.Close()
	if err := db.Damage().Err; !errors.Is(err, ErrDigest) {
		t.Errorf("got %v; want ErrDigest", err)
	}
}

func TestScrubFindsOverlappingPages(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	db, _ := open(t, disk.System(), path)
	defer db.Close()
	fillNumbered(t, db, 1000, 20)
	page := os.Getpagesize()
	f := must(os.OpenFile(path, os.O_WRONLY, 0))
	defer f.Close()
	must(f.WriteAt([]byte{1}, int64(bytes.Index(must(os.ReadFile(path)), []byte("value00500"))/page*page+overflowOffset)))
	if found := must(db.Scrub(func() bool { return true })); found.Err == nil {
		t.Error("the scrub has passed")
	}
}
