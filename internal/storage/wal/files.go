package wal

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/meshnode/meshnode/internal/storage/disk"
)

// handle is one open file of the log.
type handle struct {
	f    disk.File
	name string
	salt uint64
	size int64 // bytes in use; guarded by files.mu
	refs int   // readers, plus 1 while the file is in the table; guarded by files.mu
}

// files holds the open files that positions refer to. Invariant: a file is closed once it is out of
// the table and has no readers.
type files struct {
	mu   sync.Mutex
	open map[uint64]*handle // by Position.file
}

// add takes ownership of the handle. It drops any previous handle of that file.
func (t *files) add(file uint64, h *handle) {
	t.drop(file)
	t.mu.Lock()
	defer t.mu.Unlock()
	h.refs++
	t.open[file] = h
}

// acquire returns the handle of a file and takes a reference. The caller must call release.
func (t *files) acquire(file uint64) (*handle, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h, ok := t.open[file]
	if ok {
		h.refs++
	}
	return h, ok
}

// release drops a reference and closes the file if it was the last. Readers can ignore the error,
// because they already have their data.
func (t *files) release(h *handle) error {
	t.mu.Lock()
	h.refs--
	last := h.refs == 0
	t.mu.Unlock()
	if !last {
		return nil
	}
	return h.f.Close()
}

// drop removes a file from the table, if it is there.
func (t *files) drop(file uint64) error {
	t.mu.Lock()
	h, ok := t.open[file]
	delete(t.open, file)
	t.mu.Unlock()
	if !ok {
		return nil
	}
	return t.release(h)
}

// dropAll empties the table. It returns the first error.
func (t *files) dropAll() (first error) {
	t.mu.Lock()
	all := slices.Collect(maps.Keys(t.open))
	t.mu.Unlock()
	for _, file := range all {
		first = cmp.Or(first, t.drop(file))
	}
	return first
}

// resize records how many bytes of a file are in use.
func (t *files) resize(file uint64, size int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h, ok := t.open[file]; ok {
		h.size = size
	}
}

// totals returns the number of segments and the total size of all files, in bytes.
func (t *files) totals() (segments int, bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for file, h := range t.open {
		if file&checkpointBit == 0 {
			segments++
		}
		bytes += h.size
	}
	return segments, bytes
}
