package entity

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// lostMarker is the first byte of the placeholder for a state that could not be encoded; the reason
// follows. It is invalid MessagePack, so the entity's calls fail until it is deleted.
const lostMarker = 0xc1

// errBusy makes the handoff retry. The handoff does not wait for takeover calls on its own, because
// they hold no permit of the partition gate.
var errBusy = errors.New("a call that began as a takeover is still running")

// export writes the entities of a partition. A state that cannot be encoded is replaced by a
// placeholder, so that it does not block the others, and an entity with a running call is omitted;
// both yield node.ErrPartialExport. A running takeover call makes export fail with errBusy.
func (r *registry) export(partition uint32, w io.Writer) (partial error) {
	sh := r.shards[partition].Load()
	if sh == nil {
		return nil
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	scratch := make([]byte, 256)
	state, encoded := scratch[:0:128], scratch[128:]
	for _, e := range sh.all {
		if e.holder != nil && e.holder.info.Failover {
			return errBusy
		}
		if e.holder != nil { // it holds a permit, so the drain timeout has expired
			partial = errors.Join(partial, fmt.Errorf("%w: %s %.128q: its handler has not returned", node.ErrPartialExport, r.name, e.key))
			continue
		}
		m, err := r.prepareRecord(sh, e, state[:0])
		if err != nil {
			partial = errors.Join(partial, fmt.Errorf("%w: %s %.128q: %v", node.ErrPartialExport, r.name, e.key, err))
			m.State = fmt.Appendf([]byte{lostMarker}, "node %s could not encode it: %v", r.host.node.Name(), err)
		}
		if encoded, err = m.appendTo(encoded[:0]); err != nil {
			return err
		}
		if _, err := w.Write(encoded); err != nil {
			return err
		}
	}
	return partial
}

// prepareRecord returns the record of an idle entity, and marks its version as shared. On error,
// the record is complete except for State. State may alias buf.
func (r *registry) prepareRecord(sh *shard, e *entity, buf []byte) (m record, err error) {
	m = record{Key: e.key, State: e.raw, Schema: e.schema, Timers: e.timers.records(), Position: sh.positions[e.key]}
	if e.state != nil {
		m.State, err = r.encodeGuarded(buf, e.state)
		m.Schema = r.schemaOf(e.state)
		r.noteState(e, m.State)
	}
	e.writes.shared = true
	m.Written, m.Base = e.writes.last, e.writes.base
	return m, err
}

// encodeGuarded is encodeState for a state that may have marshallers.
// The error names the field that cannot be encoded.
func (k *kind) encodeGuarded(buf []byte, state any) ([]byte, error) {
	if !k.hasMarshaller() { // avoids the closure
		return encodeState(buf, state)
	}
	var encoded []byte
	err := k.guard(func() (err error) {
		encoded, err = rpc.Encode(buf, state)
		return err
	})
	return encoded, err
}

// guard runs fn, which encodes or decodes a state. If the state has a custom marshaller, fn runs on
// its own goroutine, because the marshaller may panic or call runtime.Goexit.
func (k *kind) guard(fn func() error) error {
	if !k.hasMarshaller() {
		return fn()
	}
	done := make(chan error, 1)
	go dispatch.GuardTo(func() (any, error) { return nil, fn() }, func(_ any, err error) { done <- err })
	return <-done
}

// interrupt cancels the running calls of a partition that is being handed off, and rejects the
// queued ones, so that their callers retry at the new owner.
func (r *registry) interrupt(partition uint32) {
	var running []*Context
	r.shard(partition).each(func(e *entity) {
		for w := e.first; w != nil; w = e.first {
			e.removeLocked(w)
			w.call = nil
			close(w.ready)
		}
		if e.holder != nil {
			running = append(running, e.holder)
		}
	})
	for _, c := range running {
		rpcstate.CancelCall(c.Context)
	}
}

// importPartition installs a partition received in a handoff. If no member held the partition, it
// adopts the entities that were created here during a takeover.
func (r *registry) importPartition(a *node.Arrival) error {
	if a.State == nil {
		if takenOver, ok := r.takenOver.LoadAndDelete(a.Partition); ok {
			r.shards[a.Partition].Store(takenOver.(*shard)) // including its running calls
		}
		return nil
	}
	all, err := r.read(a.State, make([]record, 0, 16))
	switch {
	case err != nil:
		return err
	case a.Merge:
		return r.merge(a, all)
	case len(all) == 0:
		return nil
	}
	sh := r.shard(a.Partition)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.all == nil {
		sh.all = make(map[string]*entity, len(all))
	}
	for i := range all {
		r.installLocked(sh, &all[i])
	}
	return nil
}

// installLocked adds an entity to a shard, replacing any other with its key.
func (r *registry) installLocked(sh *shard, m *record) {
	if old := sh.all[m.Key]; old != nil {
		old.timers.stop()
		r.removeLocked(sh, old)
	}
	e := &entity{key: m.Key, raw: m.State, schema: m.Schema, lastUsed: r.now(), saved: stateHash(m.State)}
	e.writes = writeTracker{last: m.Written, base: m.Base, shared: true}
	for _, t := range m.Timers {
		e.timers = e.timers.with(&timer{timerRecord: t})
	}
	r.addLocked(sh, e)
	r.setPositionLocked(sh, e.key, m.Position)
	e.timers.start(r, e.key)
}

// read parses the output of export and appends the records to all.
func (r *registry) read(state io.Reader, all []record) ([]record, error) {
	var buf bytes.Buffer
	if _, err := io.Copy(&buf, state); err != nil {
		return nil, err
	}
	for reader := (recordReader{rest: buf.Bytes()}); len(reader.rest) > 0; {
		if all = append(all, reader.next()); reader.err != nil {
			return nil, fmt.Errorf("entity %d of %s in the partition: %w", len(all), r.name, reader.err)
		}
	}
	return all, nil
}

// drop deletes a partition after it was handed off.
func (r *registry) drop(partition uint32) {
	sh := r.shards[partition].Swap(nil)
	if sh == nil {
		return
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, e := range sh.all {
		e.timers.stop()
	}
	r.active.Add(-int64(len(sh.all)))
	sh.all, sh.positions = nil, nil
}

// record is an entity as transferred in a handoff. An exported partition is a sequence of records,
// each with its fields in this order. Numbers are varints, and the other fields are
// length-prefixed.
//
// The format is handwritten because calls block during a handoff, and MessagePack is three times
// slower.
type record struct {
	Key      string
	State    []byte        // empty if there is none
	Timers   []timerRecord // encoded as MessagePack
	Schema   uint32
	Written  stamp
	Base     stamp
	Position entityrpc.Position
}

type timerRecord struct {
	ID       string    `msgpack:"i"`
	Name     string    `msgpack:"n"`
	Schedule string    `msgpack:"s,omitempty"` // empty unless the timer is periodic
	Method   string    `msgpack:"m"`
	Body     []byte    `msgpack:"b"`
	Due      time.Time `msgpack:"d"`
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
	for _, n := range [...]uint64{uint64(m.Schema), uint64(m.Written), uint64(m.Base), m.Position.Epoch, m.Position.Seq} {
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
	m.Schema, m.Written, m.Base = uint32(r.number()), stamp(r.number()), stamp(r.number())
	m.Position = entityrpc.Position{Epoch: r.number(), Seq: r.number()}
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
