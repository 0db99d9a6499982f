// Package redo implements a redo log: one file of checksummed records, with one writer. A record is
// durable when Append returns. To truncate the log, Create replaces the file atomically.
//
// The file has this layout, with little-endian numbers:
//
//	header: "mnraft\x00", u8 format, u64 file id, u64 synced length, u32 CRC-32C of these
//	record: u32 length of the data, u32 CRC-32C of the length and the data, the data
//	padding: zeros, whose checksum is not that of an empty record
//
// Most appends overwrite padding. Their sync then changes neither the file's size nor its blocks, which makes it
// about twice as fast.
//
// The synced length is written after each sync, so it never covers a write that a power failure can
// tear. An invalid record before that offset is therefore corruption, and a later one is a torn
// write that was never acknowledged. After a power failure, the synced length may omit the last
// record. Corruption of that one record is then indistinguishable from a torn write, unless Read has seen it
// before.
package redo

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/meshnode/meshnode/internal/disk"
)

// ErrFormat means that the file is intact, but too new for this version.
var ErrFormat = errors.New("unsupported format")

const (
	magic  = "mnraft\x00"
	format = 2 // Format 1, of release 0.1, has the same layout.

	// These are the offsets of the header's fields, and its size.
	formatOffset = len(magic)
	idOffset     = 8
	syncedOffset = 16
	crcOffset    = 24
	headerSize   = 28

	// The frame of a record is its length and its checksum.
	lengthSize = 4
	frameSize  = lengthSize + 4

	// The padding is at most 1/paddingShare of the log, so that a small volume has room for it.
	paddingShare = 16
	maxPadding   = 256 << 10
	// Padding is written only if it has room for this many appends like the current one.
	minPaddedAppends = 4
)

// Log is a log that is open for appending. It is not safe for concurrent use.
//
// Invariant: the first size bytes of the file are durable, unless Append has failed. The caller
// must then close the log, because a later sync proves nothing about the failed write.
type Log struct {
	file   disk.File
	id     uint64
	size   int64
	padded int64 // the end of the latest padding
	buf    []byte
}

// Create atomically replaces the log at path by one that holds the given records.
func Create(fsys disk.FS, path string, records ...[]byte) (*Log, error) {
	l := new(Log)
	temp := path + ".tmp"
	err := l.fill(fsys, temp, records)
	if err == nil {
		err = l.rename(fsys, temp, path)
	}
	if err != nil {
		_ = fsys.Remove(temp) // it only wastes space
		return nil, err
	}
	return l, nil
}

// fill writes a complete log, and closes it, because Windows cannot rename an open file.
func (l *Log) fill(fsys disk.FS, path string, records [][]byte) (err error) {
	f, err := fsys.Open(path, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, f.Close()) }()
	l.id, err = f.ID()
	if err != nil {
		return err
	}
	size := headerSize
	for _, r := range records {
		size += lengthSize + crc32.Size + len(r)
	}
	content := make([]byte, headerSize, size)
	for _, r := range records {
		content = appendRecord(content, r)
	}
	l.size = int64(len(content))
	l.encodeHeader(content)
	if err := f.Truncate(0); err != nil {
		return err
	}
	if _, err := f.WriteAt(content, 0); err != nil {
		return err
	}
	return f.Sync()
}

func (l *Log) ID() uint64 { return l.id }

// Move renames the log's file, which atomically replaces any file at the new path. After an error, the log is closed.
func (l *Log) Move(fsys disk.FS, from, to string) error {
	_ = l.Close() // it is synced, and Windows cannot rename an open file
	id, err := fsys.ID(from)
	if err != nil {
		return err
	}
	if id != l.id {
		return fmt.Errorf("%s was replaced", from)
	}
	return l.rename(fsys, from, to)
}

// rename durably renames the closed file, and opens it.
func (l *Log) rename(fsys disk.FS, from, to string) error {
	if err := fsys.Rename(from, to); err != nil {
		return err
	}
	if err := fsys.SyncDir(filepath.Dir(to)); err != nil {
		return err
	}
	file, err := fsys.Open(to, os.O_RDWR)
	if err == nil {
		l.file = file
	}
	return err
}

// Append adds records, and returns when they are durable.
func (l *Log) Append(records ...[]byte) error {
	l.buf = l.buf[:0]
	for _, r := range records {
		l.buf = appendRecord(l.buf, r)
	}
	end := l.size + int64(len(l.buf))
	padding := min(end/paddingShare, maxPadding)
	if end > l.padded && padding >= minPaddedAppends*int64(len(l.buf)) {
		l.buf = append(l.buf, make([]byte, padding)...)
		l.padded = end + padding
	}
	if _, err := l.file.WriteAt(l.buf, l.size); err != nil {
		return err
	}
	if err := l.file.Sync(); err != nil {
		return err
	}
	l.size = end
	_, err := l.file.WriteAt(l.encodeHeader(l.buf), 0)
	return err
}

func (l *Log) Size() int64 { return l.size }

func (l *Log) Close() error { return l.file.Close() }

func checksum(parts ...[]byte) (sum uint32) {
	for _, p := range parts {
		sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), p)
	}
	return sum
}

// encodeHeader returns the header, which overwrites the start of buf.
func (l *Log) encodeHeader(buf []byte) []byte {
	b := append(buf[:0], magic...)
	b = append(b, format)
	b = binary.LittleEndian.AppendUint64(b, l.id)
	b = binary.LittleEndian.AppendUint64(b, uint64(l.size))
	return binary.LittleEndian.AppendUint32(b, checksum(b))
}

func appendRecord(b, data []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(len(data)))
	length := b[len(b)-lengthSize:]
	b = binary.LittleEndian.AppendUint32(b, checksum(length, data))
	return append(b, data...)
}

// cutRecord returns the data of the record at the start of b, and what follows. ok is false if it is not valid.
func cutRecord(b []byte) (data, rest []byte, ok bool) {
	if len(b) < frameSize {
		return nil, nil, false
	}
	end := frameSize + uint64(binary.LittleEndian.Uint32(b))
	if end > uint64(len(b)) {
		return nil, nil, false
	}
	data = b[frameSize:end:end]
	ok = binary.LittleEndian.Uint32(b[lengthSize:]) == checksum(b[:lengthSize], data)
	return data, b[end:], ok
}

// hasValidHeader reports whether content starts with a header of any format.
func hasValidHeader(content []byte) bool {
	if len(content) < headerSize || string(content[:len(magic)]) != magic {
		return false
	}
	return binary.LittleEndian.Uint32(content[crcOffset:]) == checksum(content[:crcOffset])
}

// Contents is what Read has found in a log.
type Contents struct {
	Records [][]byte
	Torn    int  // bytes of an unacknowledged write after the records
	Copied  bool // the file is not the one that Create made, so the original may have more records
}

// Read returns the records of the log at path. If the error wraps disk.ErrCorrupt, it also returns
// those that precede the damage.
func Read(fsys disk.FS, path string) (c Contents, err error) {
	content, id, err := readFile(fsys, path)
	if err != nil {
		return c, err
	}
	if !hasValidHeader(content) {
		return c, fmt.Errorf("%s: %w: invalid header", path, disk.ErrCorrupt)
	}
	if found := content[formatOffset]; found > format {
		return c, fmt.Errorf("%s: %w %d: written by a newer version; this one reads %d", path, ErrFormat, found, format)
	}

	unread := content[headerSize:]
	for {
		data, rest, ok := cutRecord(unread)
		if !ok {
			break
		}
		c.Records = append(c.Records, data)
		unread = rest
	}

	valid := uint64(len(content) - len(unread))
	synced := binary.LittleEndian.Uint64(content[syncedOffset:])
	if valid < synced {
		syncHeader(fsys, path, content[:headerSize])
		return c, fmt.Errorf("%s: %w: only %d of %d synced bytes are valid", path, disk.ErrCorrupt, valid, synced)
	}
	c.Torn = len(bytes.TrimRight(unread, "\x00"))
	c.Copied = binary.LittleEndian.Uint64(content[idOffset:]) != id
	return c, nil
}

// syncHeader makes the synced length of a damaged log durable. Otherwise a power failure could set it back, and
// the damage would then pass for a torn write. It writes the header again, because a failed sync may have dropped it.
func syncHeader(fsys disk.FS, path string, header []byte) {
	f, err := fsys.Open(path, os.O_RDWR)
	if err != nil {
		return // the next Read tries again
	}
	defer f.Close() // nothing is left to flush
	if _, err := f.WriteAt(header, 0); err == nil {
		_ = f.Sync()
	}
}

func readFile(fsys disk.FS, path string) (content []byte, id uint64, err error) {
	f, err := fsys.Open(path, os.O_RDONLY)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close() // only read
	size, err := f.Size()
	if err != nil {
		return nil, 0, err
	}
	content = make([]byte, size)
	if _, err := io.ReadFull(io.NewSectionReader(f, 0, size), content); err != nil {
		return nil, 0, err
	}
	id, err = f.ID()
	return content, id, err
}
