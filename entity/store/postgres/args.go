package postgres

import (
	"cmp"
	"encoding/binary"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// args are the arguments of a routine in PostgreSQL's binary format; nil is NULL. Without a
// prepared statement, pgx would send text, which costs both sides more.
type args struct{ values [][]byte }

// newArgs starts with the schema version, the first argument of every routine.
func newArgs() *args { return new(args).int(int64(schemaVersion)) }

func (a *args) add(value []byte) *args {
	a.values = append(a.values, value)
	return a
}

func (a *args) int(v int64) *args { return a.add(binary.BigEndian.AppendUint64(nil, uint64(v))) }

func (a *args) string(v string) *args { return a.add(append([]byte{}, v...)) }

func (a *args) bool(v bool) *args { return a.add([]byte{boolByte(v)}) }

func (a *args) arrays(arrays ...array) *args {
	for _, v := range arrays {
		a.add(v)
	}
	return a
}

// out adds the placeholders for n OUT parameters of a procedure.
func (a *args) out(n int) *args { return a.arrays(make([]array, n)...) }

// array is a one-dimensional array in the binary format, or NULL while it is empty. All its
// elements must have the same type.
type array []byte

// The binary formats consist of big-endian words. Sizes and offsets are in bytes.
const (
	wordSize = 4
	// nullSize is the size that stands for NULL.
	nullSize = -1

	// lengthOffset is where the header of an array has the number of elements.
	lengthOffset = 3 * wordSize
	// initialArraySize has room for the header and a small element.
	initialArraySize = 48
)

// next counts an element, and appends its size.
func (a *array) next(oid uint32, size int) {
	if *a == nil {
		const (
			dimensions = 1
			flags      = 0
			length     = 0
			lowerBound = 1
		)
		*a = appendWords(make([]byte, 0, initialArraySize), dimensions, flags, oid, length, lowerBound)
	}
	increase((*a)[lengthOffset:], 1)
	*a = appendWords(*a, uint32(size))
}

// len returns the number of elements, of which there must be at least one.
func (a *array) len() int { return int(binary.BigEndian.Uint32((*a)[lengthOffset:])) }

func (a *array) string(v string) {
	a.next(pgtype.ByteaOID, len(v))
	*a = append(*a, v...)
}

func (a *array) int(v int) {
	a.next(pgtype.Int8OID, 8)
	*a = binary.BigEndian.AppendUint64(*a, uint64(v))
}

// userTypeOID stands for any composite type. The server checks only the OIDs of built-in types.
const userTypeOID = 16384

// record appends an element of a composite type, as yet without fields.
func (a *array) record() record {
	a.next(userTypeOID, wordSize)
	*a = appendWords(*a, 0) // This word counts the fields.
	return record{a: a, offset: len(*a) - 2*wordSize}
}

// record is the last element of an array. Its methods append a field each, and return it.
type record struct {
	a *array
	// offset is where the array has the record's size, which its number of fields follows.
	offset int
}

// next counts a field, and appends its type and size, which may be nullSize.
func (r record) next(oid uint32, size int) {
	const fieldHeader = 2 * wordSize
	increase((*r.a)[r.offset:], fieldHeader+max(size, 0))
	increase((*r.a)[r.offset+wordSize:], 1)
	*r.a = appendWords(*r.a, oid, uint32(size))
}

func (r record) int(v int64) record {
	r.next(pgtype.Int8OID, 8)
	*r.a = binary.BigEndian.AppendUint64(*r.a, uint64(v))
	return r
}

func (r record) int32(v int) record {
	r.next(pgtype.Int4OID, 4)
	*r.a = appendWords(*r.a, uint32(v))
	return r
}

func (r record) strings(v array) record {
	r.next(pgtype.ByteaArrayOID, cmp.Or(len(v), nullSize))
	*r.a = append(*r.a, v...)
	return r
}

// time appends Unix microseconds, or NULL for the zero time.
func (r record) time(v time.Time) record {
	if v.IsZero() {
		r.next(pgtype.Int8OID, nullSize)
		return r
	}
	return r.int(v.UnixMicro())
}

func (r record) bool(v bool) record {
	r.next(pgtype.BoolOID, 1)
	*r.a = append(*r.a, boolByte(v))
	return r
}

func (r record) string(v string) record {
	r.next(pgtype.ByteaOID, len(v))
	*r.a = append(*r.a, v...)
	return r
}

func (r record) bytes(v []byte) record {
	r.next(pgtype.ByteaOID, len(v))
	*r.a = append(*r.a, v...)
	return r
}

// nullBytes appends a NULL of the type bytea.
func (r record) nullBytes() record {
	r.next(pgtype.ByteaOID, nullSize)
	return r
}

func appendWords(b []byte, words ...uint32) []byte {
	for _, word := range words {
		b = binary.BigEndian.AppendUint32(b, word)
	}
	return b
}

// increase adds n to the word at the start of b.
func increase(b []byte, n int) { binary.BigEndian.PutUint32(b, binary.BigEndian.Uint32(b)+uint32(n)) }

func boolByte(v bool) byte {
	if v {
		return 1
	}
	return 0
}
