package entity

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// lostMarker begins an encoded state that stands for one that could not be encoded. The reason
// follows. MessagePack never uses this byte, so the entity's calls fail until it is deleted.
const lostMarker = 0xc1

// errBusy makes the handoff try again. It does not wait for takeovers, because they hold no permit.
var errBusy = errors.New("a call that began as a takeover is still running")

// export writes the entities of a partition. A state that cannot be encoded must not keep the
// others from moving, so a marker takes its place.
func (p *population) export(partition uint32, w io.Writer) (partial error) {
	at := p.parts[partition].Load()
	if at == nil {
		return nil
	}
	at.mu.Lock()
	defer at.mu.Unlock()
	scratch := make([]byte, 256)
	state, record := scratch[:0:128], scratch[128:]
	for _, e := range at.all {
		if e.busy != nil && e.busy.about.Failover {
			return errBusy
		}
		if e.busy != nil { // it holds a permit, so the drain timeout has expired
			partial = errors.Join(partial, fmt.Errorf("%w: %s %.128q: its handler has not returned", node.ErrPartialExport, p.name, e.key))
			continue
		}
		m, err := p.prepareRecord(e, state[:0])
		if err != nil {
			partial = errors.Join(partial, fmt.Errorf("%w: %s %.128q: %v", node.ErrPartialExport, p.name, e.key, err))
			m.State = fmt.Appendf([]byte{lostMarker}, "node %s could not encode it: %v", p.host.node.Name(), err)
		}
		if record, err = m.appendTo(record[:0]); err != nil {
			return err
		}
		if _, err := w.Write(record); err != nil {
			return err
		}
	}
	return partial
}

// prepareRecord returns the record of an idle entity, and marks its version as shared. After an
// error, only its State is missing. The State may use buf.
func (p *population) prepareRecord(e *entity, buf []byte) (m moved, err error) {
	p.dropDoubtful(e)
	m = moved{Key: e.key, State: e.raw, Version: e.version, Timers: e.timers.moved()}
	if e.state != nil {
		m.State, err = p.encodeGuarded(buf, e.state)
		if p.store != nil && err != nil { // the store has it
			m.State, err = nil, nil
		}
		p.noteState(e, m.State)
	}
	e.writes.shared = true
	m.Written, m.Base = e.writes.last, e.writes.base
	return m, err
}

// encodeGuarded appends a state to buf. The error names the field that cannot be encoded.
func (k *kind) encodeGuarded(buf []byte, state any) ([]byte, error) {
	if !k.hasMarshaller() { // avoids the closure
		return rpc.EncodeSorted(buf, state)
	}
	var encoded []byte
	err := k.guard(func() (err error) {
		encoded, err = rpc.EncodeSorted(buf, state)
		return err
	})
	return encoded, err
}

// guard runs fn, which encodes or decodes a state. If that calls a marshaller of the application,
// fn gets a goroutine of its own, because the marshaller may panic or exit it.
func (k *kind) guard(fn func() error) error {
	if !k.hasMarshaller() {
		return fn()
	}
	done := make(chan error, 1)
	go dispatch.GuardTo(func() (any, error) { return nil, fn() }, func(_ any, err error) { done <- err })
	return <-done
}

// interrupt hurries the calls of a partition that has to move. Those in mailboxes are refused, so
// that their callers turn to the new owner. Those that run are canceled.
func (p *population) interrupt(partition uint32) {
	var running []*Context
	p.part(partition).each(func(e *entity) {
		for w := e.first; w != nil; w = e.first {
			e.removeLocked(w)
			w.call = nil
			close(w.turn)
		}
		if e.busy != nil {
			running = append(running, e.busy)
		}
	})
	for _, c := range running {
		execution.CancelCall(c.Context)
	}
}

// importPartition installs a partition. If no member holds it, it adopts the entities that were
// created here during a takeover.
func (p *population) importPartition(a *node.Arrival) error {
	if a.State == nil {
		if p.store != nil { // the previous owner may have crashed before it reported its takeovers
			p.reloads.epoch.Add(1)
		}
		if takenOver, ok := p.takenOver.LoadAndDelete(a.Partition); ok {
			p.parts[a.Partition].Store(takenOver.(*part)) // with the calls that run there
		}
		return nil
	}
	all, err := p.read(a.State, make([]moved, 0, 16))
	switch {
	case err != nil:
		return err
	case a.Merge:
		return p.merge(a, all)
	case len(all) == 0:
		return nil
	}
	at := p.part(a.Partition)
	at.mu.Lock()
	defer at.mu.Unlock()
	if at.all == nil {
		at.all = make(map[string]*entity, len(all))
	}
	for i := range all {
		p.installLocked(at, &all[i])
	}
	return nil
}

// installLocked adds an entity to a part, in the place of any other with its key.
func (p *population) installLocked(at *part, m *moved) {
	if old := at.all[m.Key]; old != nil {
		old.timers.stop()
		p.removeLocked(at, old)
	}
	e := &entity{key: m.Key, raw: m.State, version: m.Version, used: p.now(), epoch: p.reloads.epoch.Load(), saved: sum(m.State)}
	e.writes = writes{last: m.Written, base: m.Base, shared: true}
	for _, t := range m.Timers {
		e.timers = e.timers.with(&timer{movedTimer: t})
	}
	p.addLocked(at, e)
	e.timers.start(p, e.key)
}

// read appends the entities that export has written to all.
func (p *population) read(state io.Reader, all []moved) ([]moved, error) {
	var buf bytes.Buffer
	if _, err := io.Copy(&buf, state); err != nil {
		return nil, err
	}
	for r := (recordReader{rest: buf.Bytes()}); len(r.rest) > 0; {
		if all = append(all, r.next()); r.err != nil {
			return nil, fmt.Errorf("entity %d of %s in the partition: %w", len(all), p.name, r.err)
		}
	}
	return all, nil
}

// drop deletes a partition, because another node has it.
func (p *population) drop(partition uint32) {
	at := p.parts[partition].Swap(nil)
	if at == nil {
		return
	}
	at.mu.Lock()
	defer at.mu.Unlock()
	for _, e := range at.all {
		e.timers.stop()
	}
	p.active.Add(-int64(len(at.all)))
	at.all = nil
}
