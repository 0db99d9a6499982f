package entity

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// moved is an entity on its way to another node. What is sent for a partition is a sequence of
// these, each behind its length as a varint.
type moved struct {
	Key     string       `msgpack:"k"`
	State   []byte       `msgpack:"s"`
	Version uint64       `msgpack:"v,omitempty"`
	Timers  []movedTimer `msgpack:"t,omitempty"`
}

type movedTimer struct {
	ID     string    `msgpack:"i"`
	Method string    `msgpack:"m"`
	Body   []byte    `msgpack:"b"`
	Due    time.Time `msgpack:"d"`
}

// maxMoved is the longest entity that is taken from another node, in bytes.
const maxMoved = rpc.MaxBody

// export writes the entities of a partition. An entity that cannot be written is left out, and the
// log says so.
func (p *population) export(partition uint32, w io.Writer) error {
	p.interrupt(partition) // calls that began as takeovers, which the node does not wait for
	at := p.part(partition)
	at.mu.Lock()
	all := slices.Collect(maps.Values(at.all)) // the lock is not held while somebody reads slowly
	at.mu.Unlock()
	var out []byte
	for len(all) > 0 {
		out, all = p.appendSome(out[:0], at, all)
		if _, err := w.Write(out); err != nil {
			return err
		}
	}
	return nil
}

// appendSome appends entities until out has exportSize bytes, or one of them fails. It returns
// those that are still to do.
func (p *population) appendSome(out []byte, at *part, all []*entity) ([]byte, []*entity) {
	err := p.encoding(func() (err error) {
		var one []byte
		for ; len(all) > 0 && len(out) < exportSize; all = all[1:] {
			if one, err = p.appendMoved(one[:0], at, all[0]); err != nil {
				return err
			}
			out = append(binary.AppendUvarint(out, uint64(len(one))), one...)
		}
		return nil
	})
	if err != nil {
		log := p.host.node.Logger()
		log.Error().Err(err).Str("kind", p.name).Str("key", all[0].key).Bool("stored", p.store != nil).Msg("an entity does not move with its key")
		return out, all[1:]
	}
	return out, all
}

// encoding runs f, which encodes states. If that may call a marshaller of the program, f gets a
// goroutine of its own, because the marshaller may end it.
func (k *kind) encoding(f func() error) error {
	if !k.own() {
		return f()
	}
	ended := make(chan error, 1)
	go dispatch.GuardTo(func() (any, error) { return nil, f() }, func(_ any, err error) { ended <- err })
	return <-ended
}

// interrupt ends the calls of a partition that has to move. Those that wait are refused, so that
// their callers turn to the new owner. One-way calls have no caller to do so. Those that run are
// canceled, and have a moment to give their entities back.
func (p *population) interrupt(partition uint32) {
	var running []*Context
	p.part(partition).each(func(e *entity) {
		for w := e.first; w != nil; w = e.first {
			e.removeLocked(w)
			w.call = nil
			close(w.turn)
		}
		if c := e.busy; c != nil && c.interrupted == nil {
			c.interrupted = make(chan struct{})
			running = append(running, c)
		}
	})
	if len(running) == 0 {
		return
	}
	for _, c := range running {
		rpc.CancelCall(c.Context)
	}
	patience := time.After(cmp.Or(p.within, node.DefaultHandoverTime) / 10)
	for _, c := range running {
		select {
		case <-c.interrupted:
		case <-patience:
			return
		}
	}
}

// exportSize is after how many bytes the entities of a partition are sent on.
const exportSize = 32 << 10

// appendMoved appends an entity as it travels.
func (p *population) appendMoved(b []byte, at *part, e *entity) ([]byte, error) {
	at.mu.Lock()
	defer at.mu.Unlock()
	if e.busy != nil {
		return b, errors.New("a call does not give it back, though its context has ended")
	}
	p.dropDoubtful(e)
	m := moved{Key: e.key, State: e.raw, Version: e.version, Timers: e.timers.moved()}
	if e.state != nil {
		encode := rpc.Encode
		if p.store != nil { // the state is compared with the one in the store
			encode = rpc.EncodeSorted
		}
		state, err := encode(nil, e.state)
		if err != nil {
			return b, err
		}
		m.State = state
	}
	return rpc.Encode(b, &m)
}

// take reads the entities of a partition that this node has gained. Without a state, the partition
// has what was called here while its owner was gone.
func (p *population) take(a *node.Arrival) error {
	if a.Fate == node.FateCrashed && p.store != nil {
		p.reloads.epoch.Add(1)
	}
	next := &part{all: make(map[string]*entity)}
	if a.State == nil {
		if standing, ok := p.standing.LoadAndDelete(a.Partition); ok {
			next = standing.(*part) // with the calls that run there
		}
	} else if err := p.read(a.State, next.all); err != nil {
		return err
	} else {
		p.active.Add(int64(len(next.all)))
	}
	if old := p.parts[a.Partition].Swap(next); old != nil {
		p.clear(old)
	}
	next.mu.Lock()
	defer next.mu.Unlock()
	for _, e := range next.all {
		e.timers.start(p, e.key)
	}
	return nil
}

// byteReader is what a state is read from.
type byteReader interface {
	io.Reader
	io.ByteReader
}

// read adds the entities that r contains to all.
func (p *population) read(r io.Reader, all map[string]*entity) error {
	in, direct := r.(byteReader)
	if !direct {
		in = bufio.NewReader(r)
	}
	var buf []byte
	now := p.now()
	for {
		size, err := binary.ReadUvarint(in)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if size > maxMoved {
			return fmt.Errorf("an entity of %s with %d bytes; want at most %d", p.name, size, maxMoved)
		}
		if buf, err = readAll(in, buf[:0], int(size)); err != nil {
			return err
		}
		var m moved
		if err := rpc.Decode(buf, &m); err != nil {
			return fmt.Errorf("an entity of %s: %w", p.name, err)
		}
		e := &entity{key: m.Key, raw: m.State, version: m.Version, used: now, epoch: p.reloads.epoch.Load()}
		if p.store != nil {
			e.saved = sum(m.State)
		}
		for _, t := range m.Timers {
			e.timers = e.timers.with(&timer{movedTimer: t})
		}
		all[m.Key] = e
	}
}

// readAll appends size bytes of r to buf. Memory grows only as bytes arrive.
func readAll(r io.Reader, buf []byte, size int) ([]byte, error) {
	for len(buf) < size {
		n := min(size-len(buf), max(len(buf), 4<<10))
		buf = append(buf, make([]byte, n)...)
		if _, err := io.ReadFull(r, buf[len(buf)-n:]); err != nil {
			return buf, fmt.Errorf("an entity broke off: %w", err)
		}
	}
	return buf, nil
}

// drop forgets a partition, because another node has it.
func (p *population) drop(partition uint32) {
	if old := p.parts[partition].Swap(nil); old != nil {
		p.clear(old)
	}
}

func (p *population) clear(at *part) {
	at.mu.Lock()
	defer at.mu.Unlock()
	for _, e := range at.all {
		e.timers.stop()
	}
	p.active.Add(-int64(len(at.all)))
	at.all = nil
}
