package wal

import (
	"encoding/binary"
	"errors"
	"io"
	"slices"
)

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
