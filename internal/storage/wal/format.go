package wal

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"strconv"
	"strings"
)

// The package comment describes the format.
const (
	formatVersion = 1
	headerSize    = 48
	recordHead    = 5 // length, kind
	recordTail    = 4 // checksum
	overhead      = recordHead + recordTail
	commitKind    = 0
	commitData    = 8
	commitSize    = overhead + commitData
)

const (
	segmentMagic    = "mnredo\x00"
	checkpointMagic = "mnckpt\x00"
	lockName        = "LOCK"
	segmentName     = "log-%016x.redo"
	checkpointName  = "checkpoint-%016x"
	tmpSuffix       = ".tmp"
)

// header starts each file. Invariant: salt is random and unique to this header, so records written
// under another header fail their checksums.
type header struct {
	magic  string
	log    uint64 // id of the log
	number uint64
	salt   uint64
	extra  int64 // segment: where the previous one ends, 0 if unknown; checkpoint: when it was begun, in Unix ms
}

func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

func (h header) encode() []byte {
	b := append(make([]byte, 0, headerSize), h.magic...)
	b = append(b, formatVersion)
	b = binary.LittleEndian.AppendUint64(b, h.log)
	b = binary.LittleEndian.AppendUint64(b, h.number)
	b = binary.LittleEndian.AppendUint64(b, h.salt)
	b = binary.LittleEndian.AppendUint64(b, uint64(h.extra))
	b = binary.LittleEndian.AppendUint32(b, 0)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli()))
}

// decodeHeader reads the header of a file that should have the given magic and number. The error is
// a *CorruptError or a *NewerFormatError.
func decodeHeader(name, magic string, number uint64, b []byte) (header, error) {
	corrupt := func(why string) (header, error) { return header{}, &CorruptError{File: name, Why: why} }
	if len(b) < headerSize {
		return corrupt("shorter than a header")
	}
	b = b[:headerSize]
	if string(b[:7]) != magic {
		return corrupt("not a file of this kind")
	}
	if b[7] > formatVersion {
		return header{}, &NewerFormatError{File: name, Version: int(b[7])}
	}
	if binary.LittleEndian.Uint32(b[44:]) != crc32.Checksum(b[:44], castagnoli()) {
		return corrupt("checksum of the header")
	}
	h := header{
		magic:  magic,
		log:    binary.LittleEndian.Uint64(b[8:]),
		number: binary.LittleEndian.Uint64(b[16:]),
		salt:   binary.LittleEndian.Uint64(b[24:]),
		extra:  int64(binary.LittleEndian.Uint64(b[32:])),
	}
	switch {
	case b[7] != formatVersion || binary.LittleEndian.Uint32(b[40:]) != 0:
		return corrupt("header of no known format")
	case h.number != number:
		return corrupt(fmt.Sprintf("it is number %#x by its header", h.number))
	}
	return h, nil
}

// checksummer computes the checksums of records. It holds a buffer, to avoid an allocation for each
// record, and is thus not safe for concurrent use.
type checksummer struct {
	table *crc32.Table
	rest  [recordHead + 16]byte
}

func newChecksummer() checksummer { return checksummer{table: castagnoli()} }

// data returns the part of the checksum that does not depend on the record's position.
func (s *checksummer) data(data []byte) uint32 { return crc32.Checksum(data, s.table) }

// finish adds the record's header, the salt and the offset to the checksum of its data.
func (s *checksummer) finish(data uint32, head []byte, salt uint64, offset int64) uint32 {
	copy(s.rest[:], head[:recordHead])
	binary.LittleEndian.PutUint64(s.rest[recordHead:], salt)
	binary.LittleEndian.PutUint64(s.rest[recordHead+8:], uint64(offset))
	return crc32.Update(data, s.table, s.rest[:])
}

// verify reports whether record is intact and was written with this salt at this offset.
func (s *checksummer) verify(record []byte, salt uint64, offset int64) bool {
	end := len(record) - recordTail
	sum := s.finish(s.data(record[recordHead:end]), record, salt, offset)
	return binary.LittleEndian.Uint32(record[end:]) == sum
}

// appendRecord encodes a record with the given checksum.
func appendRecord(b []byte, kind uint8, data []byte, sum uint32) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(len(data)))
	b = append(b, kind)
	b = append(b, data...)
	return binary.LittleEndian.AppendUint32(b, sum)
}

// seal extends the checksums of all records in b to cover their headers, the salt and their
// offsets. b starts at the given file offset. Until then the checksums cover only the data.
func (s *checksummer) seal(b []byte, salt uint64, offset int64) {
	for len(b) > 0 {
		size := overhead + int(binary.LittleEndian.Uint32(b))
		sum := b[size-recordTail : size]
		binary.LittleEndian.PutUint32(sum, s.finish(binary.LittleEndian.Uint32(sum), b, salt, offset))
		b = b[size:]
		offset += int64(size)
	}
}

// appendCommit encodes a commit at an offset. A commit is a record of kind 0 whose data is one
// number: where the batch begins, or at the end of a checkpoint its number of records.
func (s *checksummer) appendCommit(b []byte, value uint64, salt uint64, offset int64) []byte {
	var data [commitData]byte
	binary.LittleEndian.PutUint64(data[:], value)
	begin := len(b)
	b = binary.LittleEndian.AppendUint32(b, commitData)
	b = append(b, commitKind)
	b = append(b, data[:]...)
	sum := s.finish(s.data(b[begin+recordHead:]), b[begin:], salt, offset)
	return binary.LittleEndian.AppendUint32(b, sum)
}

// Position is the location of a record. It stays valid until Checkpoint.Release removes its file.
// Positions of one log are comparable with ==. The zero Position is invalid.
type Position struct {
	file   uint64 // the top bit marks a checkpoint
	offset int64
}

const checkpointBit = 1 << 63

// File returns the number of the segment or the checkpoint.
func (p Position) File() uint64 { return p.file &^ checkpointBit }

// Checkpoint reports whether the position is in a checkpoint and not in a segment.
func (p Position) Checkpoint() bool { return p.file&checkpointBit != 0 }

// Offset returns where the record begins in the file, in bytes.
func (p Position) Offset() int64 { return p.offset }

// String returns the file's name and the offset.
func (p Position) String() string {
	if p == (Position{}) {
		return "nowhere"
	}
	return baseName(p.file) + ":" + strconv.FormatInt(p.offset, 10)
}

// baseName returns the name of a file. The top bit of file marks a checkpoint.
func baseName(file uint64) string {
	if file&checkpointBit != 0 {
		return fmt.Sprintf(checkpointName, file&^checkpointBit)
	}
	return fmt.Sprintf(segmentName, file)
}

func pathOf(dir string, file uint64) string { return filepath.Join(dir, baseName(file)) }

// parseName is the inverse of baseName. ok reports whether name is such a name.
func parseName(name string) (file uint64, ok bool) {
	digits, segment := strings.CutPrefix(name, "log-")
	if !segment {
		digits, ok = strings.CutPrefix(name, "checkpoint-")
		if !ok {
			return 0, false
		}
	}
	digits = strings.TrimSuffix(digits, ".redo")
	file, err := strconv.ParseUint(digits, 16, 63)
	if err != nil || file == 0 {
		return 0, false
	}
	if !segment {
		file |= checkpointBit
	}
	return file, baseName(file) == name
}
