package entity

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// record is an entity as transferred in a handoff. An exported partition is a sequence of records,
// each with its fields in this order. Numbers are varints, and the other fields are
// length-prefixed.
//
// The format is handwritten because calls block during a handoff, and MessagePack is three times
// slower.
type record struct {
	Key     string
	State   []byte        // empty if there is none
	Timers  []timerRecord // encoded as MessagePack
	Version uint64
	Written stamp
	Base    stamp
}

type timerRecord struct {
	ID     string    `msgpack:"i"`
	Method string    `msgpack:"m"`
	Body   []byte    `msgpack:"b"`
	Due    time.Time `msgpack:"d"`
}

func (m *record) appendTo(b []byte) (_ []byte, err error) {
	var timers []byte
	if len(m.Timers) > 0 {
		if timers, err = rpc.Encode(nil, m.Timers); err != nil {
			return nil, err
		}
	}
	b = append(binary.AppendUvarint(b, uint64(len(m.Key))), m.Key...)
	b = append(binary.AppendUvarint(b, uint64(len(m.State))), m.State...)
	b = append(binary.AppendUvarint(b, uint64(len(timers))), timers...)
	for _, n := range [...]uint64{m.Version, uint64(m.Written), uint64(m.Base)} {
		b = binary.AppendUvarint(b, n)
	}
	return b, nil
}

// recordReader parses an exported partition. After an error, it returns zero values.
type recordReader struct {
	rest []byte
	err  error
}

var errTruncated = errors.New("the export is truncated")

// next returns the next record. Its State aliases the reader's buffer.
func (r *recordReader) next() record {
	m := record{Key: string(r.bytes()), State: r.bytes()}
	if encoded := r.bytes(); encoded != nil {
		var timers []timerRecord
		r.err = rpc.Decode(encoded, &timers)
		m.Timers = timers
	}
	m.Version, m.Written, m.Base = r.number(), stamp(r.number()), stamp(r.number())
	return m
}

func (r *recordReader) number() uint64 {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 && r.err == nil {
		r.err = errTruncated
	}
	if r.err != nil {
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *recordReader) bytes() (b []byte) {
	if n := r.number(); n > uint64(len(r.rest)) {
		r.err = errTruncated
	} else if n > 0 {
		b, r.rest = r.rest[:n:n], r.rest[n:]
	}
	return b
}
