package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"github.com/meshnode/meshnode/internal/storage/disk"
)

// Record is one record of the log. Data belongs to the source of the record. In the callback of
// Open it is valid until the callback returns.
type Record struct {
	Pos  Position
	Kind uint8
	Data []byte
}

// scan reads the records of one file. Invariant: everything before start was valid.
type scan struct {
	name  string
	file  uint64 // as in Position
	salt  uint64
	w     window
	sum   checksummer
	start int64 // segment: where the next batch begins; checkpoint: the next record
	end   int64 // end of the batch that next has found
	bad   int64 // offset of the first invalid record
	why   string
}

func newScan(name string, file uint64, h header, f disk.File, size int64) *scan {
	return &scan{
		name: name, file: file, salt: h.salt, sum: newChecksummer(), start: headerSize,
		w: window{f: f, size: size, at: headerSize, since: headerSize},
	}
}

// record returns the complete record at an offset. It returns nil if there is no valid one, and
// sets s.bad and s.why.
func (s *scan) record(offset int64) ([]byte, error) {
	invalid := func(why string) ([]byte, error) {
		s.bad, s.why = offset, why
		return nil, nil
	}
	head, err := s.w.bytes(offset, recordHead)
	if err != nil {
		return nil, err
	}
	if head == nil {
		return invalid("the file ends in a record")
	}
	n := int64(binary.LittleEndian.Uint32(head))
	if head[4] == commitKind && n != commitData {
		return invalid("invalid commit record length")
	}
	record, err := s.w.bytes(offset, overhead+n)
	if err != nil {
		return nil, err
	}
	if record == nil {
		return invalid("the record would go beyond the end of the file")
	}
	if !s.sum.verify(record, s.salt, offset) {
		return invalid("checksum of the record")
	}
	return record, nil
}

// next finds the batch at start, up to its commit. It returns false if there is no complete one.
func (s *scan) next() (bool, error) {
	s.w.keep(s.start)
	for offset := s.start; ; {
		record, err := s.record(offset)
		if record == nil || err != nil {
			return false, err
		}
		if record[4] == commitKind {
			if offset == s.start || commitValue(record) != uint64(s.start) {
				s.bad, s.why = offset, "the commit record does not match its batch"
				return false, nil
			}
			s.end = offset + commitSize
			return true, nil
		}
		offset += int64(len(record))
	}
}

// batch passes the records of the batch found by next to f, and moves start past it.
func (s *scan) batch(f func(Record) error) (records int, err error) {
	b, err := s.w.bytes(s.start, s.end-s.start)
	if err != nil {
		return 0, err
	}
	b = b[:len(b)-commitSize]
	for offset := s.start; len(b) > 0; records++ {
		size := overhead + int64(binary.LittleEndian.Uint32(b))
		data := b[recordHead : size-recordTail : size-recordTail]
		if err := f(Record{Pos: Position{s.file, offset}, Kind: b[4], Data: data}); err != nil {
			return records, err
		}
		b = b[size:]
		offset += size
	}
	s.start = s.end
	return records, nil
}

// hasSyncMarker reports whether there is a sync marker at start.
func (s *scan) hasSyncMarker() (bool, error) {
	b, err := s.w.bytes(s.start, commitSize)
	if b == nil || err != nil {
		return false, err
	}
	return s.isCommit(b, s.start) && commitValue(b) == uint64(s.start), nil
}

// synced reports whether the file proves that the invalid record at s.bad had been synced. It
// searches for the commit of a batch that begins after start, because a batch is written only after
// all earlier ones were synced.
func (s *scan) synced() (bool, error) {
	begins := binary.LittleEndian.AppendUint32(nil, commitData)
	begins = append(begins, commitKind)
	for offset := s.bad; offset+commitSize <= s.w.size; {
		s.w.keep(offset)
		b, err := s.w.bytes(offset, min(windowChunk, s.w.size-offset))
		if err != nil {
			return false, err
		}
		for at := 0; at+commitSize <= len(b); at++ {
			i := bytes.Index(b[at:], begins)
			if i < 0 || at+i+commitSize > len(b) {
				break
			}
			at += i
			c := b[at : at+commitSize]
			if s.isCommit(c, offset+int64(at)) && commitValue(c) > uint64(s.start) {
				return true, nil
			}
		}
		offset += int64(len(b)) - commitSize + 1
	}
	return false, nil
}

func (s *scan) isCommit(b []byte, offset int64) bool {
	return binary.LittleEndian.Uint32(b) == commitData && b[4] == commitKind && s.sum.verify(b, s.salt, offset)
}

func commitValue(commit []byte) uint64 {
	return binary.LittleEndian.Uint64(commit[recordHead:])
}

func (s *scan) corrupt() error {
	return &CorruptError{File: s.name, Offset: s.bad, Why: s.why}
}

// checkpoint verifies a whole checkpoint and passes each record to f, unless f is nil.
func (s *scan) checkpoint(f func(Record) error) (records int, err error) {
	for ; ; records++ {
		s.w.keep(s.start)
		record, err := s.record(s.start)
		if err != nil {
			return records, err
		}
		if record == nil {
			return records, s.corrupt()
		}
		size := int64(len(record))
		if record[4] == commitKind {
			if commitValue(record) != uint64(records) || s.start+size != s.w.size {
				s.bad, s.why = s.start, "the record count or file size does not match the final commit record"
				return records, s.corrupt()
			}
			return records, nil
		}
		if f != nil {
			data := record[recordHead : size-recordTail : size-recordTail]
			if err := f(Record{Pos: Position{s.file, s.start}, Kind: record[4], Data: data}); err != nil {
				return records, err
			}
		}
		s.start += size
	}
}

// windowChunk is the minimum number of bytes read at once.
const windowChunk = 1 << 20

// window reads a file from front to back. Invariant: buf holds the file's content from offset at
// on, and goes back at least to since.
type window struct {
	f     disk.File
	size  int64 // nothing beyond is read, even if the file grows
	buf   []byte
	at    int64
	since int64
}

// keep declares that nothing before the offset is needed any more.
func (w *window) keep(offset int64) { w.since = offset }

// bytes returns n bytes at an offset, valid until the next call. It returns nil if the file ends
// before.
func (w *window) bytes(offset int64, n int64) ([]byte, error) {
	if n < 0 || offset < w.since || n > w.size-offset {
		return nil, nil
	}
	if offset+n > w.at+int64(len(w.buf)) {
		if err := w.fill(offset + n); err != nil {
			return nil, err
		}
	}
	return w.buf[offset-w.at : offset-w.at+n], nil
}

// fill reads up to at least the offset end, and drops what need not be kept.
func (w *window) fill(end int64) error {
	if drop := min(w.since-w.at, int64(len(w.buf))); drop > 0 {
		w.buf = w.buf[:copy(w.buf, w.buf[drop:])]
		w.at += drop
		if len(w.buf) == 0 {
			w.at = w.since
		}
	}
	have := len(w.buf)
	more := int(min(max(end-w.at-int64(have), windowChunk), w.size-w.at-int64(have)))
	w.buf = slices.Grow(w.buf, more)[:have+more]
	n, err := w.f.ReadAt(w.buf[have:], w.at+int64(have))
	if n == more || err == nil {
		return nil
	}
	w.buf = w.buf[:have]
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF // another process has just cut the file
	}
	return err
}
