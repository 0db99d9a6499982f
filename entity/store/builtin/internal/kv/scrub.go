package kv

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/internal/disk"
)

// walker reads a file in order, past any damage.
//
// Invariant: each key before next was passed to item, or is in a gap that was passed to gap, or does not exist.
type walker struct {
	next string
	sum  uint64 // of the checksums before next, as for DB.digest
	item func(key, stored []byte) (more bool)
	gap  func(Gap)
	// disordered means that an intact key was out of order. An earlier one may then have skipped others, which breaks the invariant.
	disordered bool
}

// maxFailures is how many pages or items in a row may be unreadable before a walker gives up the rest.
const maxFailures = 1 << 20

// walk continues until item returns false, and reports whether it has reached the end instead.
func (w *walker) walk(view fileView) (done bool) {
	c := view.cursor()
	var key, stored []byte
	start := []byte(w.next)
	if Guard(func() error { seek(c, start); return nil }) != nil {
		start = nil // The damage misleads a search.
	}
	move := func() ([]byte, []byte) { return c.Seek(start) }
	skipping := start == nil
	for failures := 0; failures < maxFailures; move = c.Next { // After a panic, bbolt's Next skips the page.
		var sums [2]uint32
		err := Guard(func() error {
			if key, stored = move(); key != nil {
				sums = w.inspect(key, stored)
			}
			return nil
		})
		switch {
		case err != nil, key != nil && string(key) < w.next && !skipping:
			w.disordered = w.disordered || err == nil
			failures++
			continue
		case key == nil && failures == 0:
			return true
		case key == nil:
			failures = maxFailures
			continue
		case string(key) >= w.next:
			skipping = false
			if !w.visit(key, stored, sums, failures > 0) {
				return false
			}
		}
		failures = 0
	}
	w.gap(Gap{From: w.next, To: Everything().To})
	return true
}

// inspect returns Gap.Checksums. It panics if the key is damaged.
func (w *walker) inspect(key, stored []byte) [2]uint32 {
	if string(key) != metaKey {
		w.sum += checksums(stored)
	}
	if !isKeyIntact(key, stored) {
		panic(corruption("a key has a wrong checksum"))
	}
	return [2]uint32{binary.LittleEndian.Uint32(stored[checksumSize:]), checksum(stored[checksumsSize:])}
}

func (w *walker) visit(key, stored []byte, sums [2]uint32, followsGap bool) (more bool) {
	if followsGap {
		w.gap(Gap{From: w.next, To: string(key)})
	}
	w.next = string(key) + "\x00"
	if sums[0] != sums[1] {
		w.gap(Gap{From: string(key), To: w.next, Checksums: sums})
		return true
	}
	return w.item(key, stored)
}

// Damage describes what is wrong with a file. Its zero value means that the file is whole.
type Damage struct {
	Err  error // wraps disk.ErrCorrupt
	Gaps []Gap // the first maxGaps, if the damage can be located
	// Unproven means that the gaps have lost checksums too, so the digest cannot show that nothing else is missing.
	Unproven bool
}

const maxGaps = 1000

func (d *Damage) add(g Gap) {
	d.Err = fmt.Errorf("%w: an item has a wrong checksum", disk.ErrCorrupt)
	if len(d.Gaps) < maxGaps {
		d.Gaps = append(d.Gaps, g)
	}
}

// readMeta returns the checkpoint record. Both results are zero for a new file. It must run under Guard.
func readMeta(view fileView) (digest uint64, meta []byte) {
	stored := (&finder{cursor: view.cursor()}).find([]byte(metaKey))
	if stored == nil {
		return 0, nil
	}
	const digestSize = 8
	value, _ := unseal([]byte(metaKey), stored)
	return binary.LittleEndian.Uint64(value), append([]byte(nil), value[digestSize:]...)
}

// verify reads a whole file at once, and sets its digest and its metadata. It fails unless the digest proves that no
// item beyond the gaps is missing. It must run under Guard.
func (db *DB) verify() error {
	view, err := db.file.begin()
	if err != nil {
		return err
	}
	defer view.close()
	w := walker{item: func(_, _ []byte) bool { return true }, gap: db.damage.add}
	w.walk(view)
	db.digest, db.meta = readMeta(view)
	explains := func(g Gap) bool { // It has lost whole items, or the checksum of one value.
		return !g.IsOneItem() || db.digest-w.sum == uint64(g.Checksums[1]-g.Checksums[0])<<32
	}
	switch {
	case w.disordered, db.digest != w.sum && !slices.ContainsFunc(db.damage.Gaps, explains):
		return ErrDigest
	case db.digest != w.sum:
		return db.damage.Err
	}
	return nil
}

// Damage returns what Open has found. Reads and writes of those keys fail.
func (db *DB) Damage() Damage { return db.damage }

// ErrScrubInterrupted means that the file was closed or replaced.
var ErrScrubInterrupted = errors.New("the scrub was interrupted")

// scrubStepBytes is how much a scrub reads while it holds up the checkpoints.
const scrubStepBytes = 4 << 20

// Scrub rereads the file from its disk, and verifies it. It may run on any goroutine, but not twice at once. It calls cooldown
// between its steps, and ends if that returns false. It holds no snapshot while it sleeps, so the file barely grows.
func (db *DB) Scrub(cooldown func() bool) (found Damage, err error) {
	w := &walker{gap: found.add}
	db.whileLocked(func() { db.scrub = w })
	defer db.whileLocked(func() { db.scrub = nil })
	repeat := func(step func() (done bool, err error)) {
		for done := false; !done && err == nil; {
			goesOn := cooldown()
			db.whileLocked(func() {
				if err = ErrScrubInterrupted; goesOn && db.scrub == w && !db.closed {
					err = Guard(func() (err error) {
						done, err = step()
						return err
					})
				}
			})
		}
	}
	var offset int64
	var checkPages func() error
	repeat(func() (done bool, err error) {
		if offset < db.file.size() {
			offset += scrubStepBytes
			return false, db.file.reread(offset-scrubStepBytes, scrubStepBytes)
		}
		checkPages, err = db.file.beginPageCheck()
		return true, err
	})
	if err == nil {
		err = Guard(checkPages)
	}
	repeat(func() (bool, error) { return db.scrubStep(w) })
	if errors.Is(err, disk.ErrCorrupt) {
		found.Err = cmp.Or(found.Err, err)
		return found, nil
	}
	return found, err
}

func (db *DB) scrubStep(w *walker) (done bool, err error) {
	view, err := db.file.begin()
	if err != nil {
		return false, err
	}
	defer view.close()
	search := view.cursor()
	size := 0
	w.item = func(key, stored []byte) bool {
		var found []byte // Only a search reads the keys of the branch pages.
		if Guard(func() error { found, _ = search.Seek(key); return nil }) != nil || !bytes.Equal(found, key) {
			w.gap(Gap{From: string(key), To: w.next})
		}
		size += len(key) + len(stored)
		return size < scrubStepBytes
	}
	if done = w.walk(view); done && w.sum != db.digest {
		return true, ErrDigest
	}
	return done, nil
}

func (db *DB) whileLocked(f func()) {
	db.fileLock <- struct{}{}
	defer func() { <-db.fileLock }()
	f()
}

// account adds a change of an item's checksums to the digest, and to the sums of the passes that have read the item.
func (db *DB) account(key []byte, change uint64) {
	db.digest += change
	if w := db.scrub; w != nil && string(key) < w.next {
		w.sum += change
	}
	if c := db.compaction; c != nil && bytes.Compare(key, c.next) < 0 {
		c.sum += change
	}
}

// Verify checks the digest of the snapshot's file, so that no copy of it hides a loss. It reads no values.
func (s *Snapshot) Verify() error {
	const stepItems = 10_000
	var sum, digest uint64
	for next := []byte(Everything().From); next != nil; {
		err := s.Read(func(v *View) {
			c := v.file.cursor()
			key, stored := seek(c, next)
			for n := 0; key != nil && n < stepItems; n++ {
				sum += checksums(stored)
				key, stored = c.Next()
			}
			next = bytes.Clone(key)
			digest, _ = readMeta(v.file)
		})
		if err != nil {
			return err
		}
	}
	if sum != digest {
		return ErrDigest
	}
	return nil
}
