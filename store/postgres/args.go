package postgres

import (
	"encoding/binary"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// args are the arguments of a routine in PostgreSQL's binary format; nil is NULL. Without a prepared
// statement, pgx would send text, which costs both sides more.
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

// next counts an element, and appends its size, which is -1 for NULL.
func (a *array) next(oid uint32, size int) {
	if *a == nil {
		*a = make([]byte, 0, 128)
		for _, word := range [...]uint32{1, 0, oid, 0, 1} { // dimensions, flags, type, length, lower bound
			*a = binary.BigEndian.AppendUint32(*a, word)
		}
	}
	length := (*a)[12:]
	binary.BigEndian.PutUint32(length, binary.BigEndian.Uint32(length)+1)
	*a = binary.BigEndian.AppendUint32(*a, uint32(size))
}

func (a *array) int(v int64) {
	a.next(pgtype.Int8OID, 8)
	*a = binary.BigEndian.AppendUint64(*a, uint64(v))
}

// time appends Unix microseconds, or NULL for the zero time.
func (a *array) time(v time.Time) {
	if v.IsZero() {
		a.next(pgtype.Int8OID, -1)
		return
	}
	a.int(v.UnixMicro())
}

func (a *array) bool(v bool) {
	a.next(pgtype.BoolOID, 1)
	*a = append(*a, boolByte(v))
}

func (a *array) string(v string) {
	a.next(pgtype.ByteaOID, len(v))
	*a = append(*a, v...)
}

func (a *array) bytes(v []byte) {
	a.next(pgtype.ByteaOID, len(v))
	*a = append(*a, v...)
}

func boolByte(v bool) byte {
	if v {
		return 1
	}
	return 0
}
