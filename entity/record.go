package entity

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// moved is an entity on its way to another node. An exported partition is a sequence of these, each
// with its fields in this order: numbers as varints, the others behind their length.
//
// Calls wait for every entity of a move, and MessagePack takes three times as long as this format.
type moved struct {
	Key     string
	State   []byte       // empty: none
	Timers  []movedTimer // as MessagePack; empty: none
	Version uint64
	Written stamp
	Base    stamp
}

type movedTimer struct {
	ID     string    `msgpack:"i"`
	Method string    `msgpack:"m"`
	Body   []byte    `msgpack:"b"`
	Due    time.Time `msgpack:"d"`
}

func (m *moved) appendTo(b []byte) (_ []byte, err error) {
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

// next returns the next entity. Its State shares the reader's memory.
func (r *recordReader) next() moved {
	m := moved{Key: string(r.bytes()), State: r.bytes()}
	if encoded := r.bytes(); encoded != nil {
		var timers []movedTimer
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
