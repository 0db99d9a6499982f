package wal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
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

// firstRead is the minimum number of bytes read for a record. Most records are shorter.
const firstRead = 1 << 10

// Read reads a record again at a position that came from Open, Append or a committed Checkpoint. It
// verifies the checksum and returns a *CorruptError if the disk does not hold what was written. The
// record's data is in buf if buf can hold 1 KiB and the encoded record, else in new memory.
func (l *Log) Read(p Position, buf []byte) (Record, error) {
	h, ok := l.files.acquire(p.file)
	if !ok {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.closed {
			return Record{}, ErrClosed
		}
		return Record{}, ErrGone
	}
	defer func() { _ = l.files.release(h) }()
	corrupt := func(why string) (Record, error) {
		return Record{}, &CorruptError{File: h.name, Offset: p.offset, Why: why}
	}
	buf, err := readUpTo(h, slices.Grow(buf[:0], firstRead), p.offset, firstRead)
	if err != nil {
		return Record{}, err
	}
	if len(buf) < overhead {
		return corrupt("the file ends in a record")
	}
	size := overhead + int64(binary.LittleEndian.Uint32(buf))
	if size > int64(len(buf)) {
		if size > LargestRecord+overhead {
			return corrupt("the record length is too large")
		}
		if end, err := h.f.Size(); err != nil {
			return Record{}, err
		} else if p.offset+size > end {
			return corrupt("the record would go beyond the end of the file")
		}
		if buf, err = readUpTo(h, slices.Grow(buf, int(size)-len(buf)), p.offset, int(size)); err != nil {
			return Record{}, err
		}
		if int64(len(buf)) < size {
			return corrupt("the file ends in a record")
		}
	}
	record, s := buf[:size], newChecksummer()
	if !s.verify(record, h.salt, p.offset) || record[4] == commitKind {
		return corrupt("checksum of the record")
	}
	return Record{Pos: p, Kind: record[4], Data: record[recordHead : size-recordTail : size-recordTail]}, nil
}

// readUpTo extends buf, which holds the file's bytes from offset, to n bytes or until EOF.
func readUpTo(h *handle, buf []byte, offset int64, n int) ([]byte, error) {
	have := len(buf)
	got, err := h.f.ReadAt(buf[have:n], offset+int64(have))
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return buf[:have+got], err
}
