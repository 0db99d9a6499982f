package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/rpc"
)

// Transfer brings the state of partitions from their former owner. Only members may open it, and
// only for themselves.
var Transfer = rpc.NewStream[TransferRequest, TransferReply]("mesh.Transfer", rpc.Requires(rpc.RoleAdmin))

type (
	// TransferRequest asks for partitions. Later ones only say what has arrived, and what is
	// urgent.
	TransferRequest struct {
		Node       string   `json:"node"`
		Service    string   `json:"service"`
		Fetch      uint64   `json:"fetch,omitempty"` // the same in all streams for one set of gains
		Partitions []uint32 `json:"partitions,omitempty"`
		Arrived    []uint32 `json:"arrived,omitempty"`
		First      []uint32 `json:"first,omitempty"` // partitions that calls wait for
	}
	// TransferReply has parts of states. The parts of one partition follow each other.
	TransferReply struct {
		Parts []TransferPart `json:"parts"`
		End   bool           `json:"end,omitempty"` // nothing more can be sent now
	}
	// TransferPart is a part of one partition's state.
	TransferPart struct {
		Partition uint32 `json:"p"`
		Data      []byte `json:"d,omitempty"`
		More      bool   `json:"m,omitempty"` // another part of the partition follows
		Later     bool   `json:"l,omitempty"` // the partition comes again from its beginning, after others
		Error     string `json:"e,omitempty"` // why there is no state, or no more
	}
)

// fetch brings the state of partitions from one former owner.
//
// Invariant: left has the partitions whose state has not come yet. acks has those whose state has,
// and of which the former owner may not know that.
type fetch struct {
	mover   *mover
	id      uint64 // no other fetch of the mover has it
	from    string
	left    map[uint32]Gain
	acks    []uint32
	imports *importer
	long    *longArrival // the partition that comes in several parts now; may be nil

	waiting, arrived atomic.Int64
	bytes            atomic.Uint64
}

// run fetches until everything is here, the former owner is gone, or ctx ends.
func (f *fetch) run(ctx context.Context) {
	m := f.mover
	f.imports = m.newImporter(len(f.left))
	f.waiting.Store(int64(len(f.left)))
	m.mu.Lock()
	m.fetched++
	f.id, m.fetches[f] = m.fetched, struct{}{}
	m.mu.Unlock()
	var err error
	for wait, idle := minClaimPause, 0; len(f.left) > 0 || len(f.acks) > 0 && idle < 3; wait = min(2*wait, maxClaimPause) {
		before := len(f.left)
		err = f.once(ctx)
		f.long.broken(ctx, err)
		f.long = nil
		if v := m.keyspace.view.Load(); err == nil || v.peers[f.from] == nil || ctx.Err() != nil {
			break
		}
		if idle++; len(f.left) < before {
			wait, idle = minClaimPause, 0
		}
		pause.For(ctx, wait)
	}
	for _, p := range slices.Sorted(maps.Keys(f.left)) {
		f.imports.run(&Arrival{Gain: f.left[p], Err: fmt.Errorf("its state did not come from node %s: %w", f.from, err)})
	}
	f.imports.wait()
	m.mu.Lock()
	delete(m.fetches, f)
	m.mu.Unlock()
}

// once opens a stream to the former owner and takes what it can send now. It returns nil if that
// was everything.
func (f *fetch) once(ctx context.Context) error {
	k := f.mover.keyspace
	s, err := Transfer.Open(ctx, k.mesh, rpc.Peer(f.from))
	if err != nil {
		return err
	}
	defer s.Close()
	req := &TransferRequest{
		Node: k.cfg.Name, Service: k.service, Fetch: f.id,
		Partitions: slices.Sorted(maps.Keys(f.left)), Arrived: f.acks, First: f.awaited(),
	}
	sent := len(f.acks)
	for end := false; !end; {
		if err := s.Send(req); err != nil && err != io.EOF { // EOF: Recv says why
			return err
		}
		reply, err := s.Recv()
		if err != nil {
			return err
		}
		for i := range reply.Parts {
			if err := f.take(ctx, &reply.Parts[i]); err != nil {
				return err
			}
		}
		req, end = &TransferRequest{Arrived: f.acks[sent:], First: f.awaited()}, reply.End
		sent = len(f.acks)
	}
	if err := s.Send(req); err != nil {
		return err
	}
	if err := s.CloseSend(); err != nil {
		return err
	}
	if _, err := s.Recv(); err != io.EOF { // the other side has read that everything has arrived
		return err
	}
	if f.acks = nil; len(f.left) > 0 {
		return errors.New("it still serves the partition, or has yet to get it")
	}
	return nil
}

// awaited returns which of the partitions that have yet to come are waited for by calls.
func (f *fetch) awaited() (first []uint32) {
	g := f.mover.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	for p := range g.waiting {
		if _, left := f.left[p]; left {
			first = append(first, p)
		}
	}
	slices.Sort(first)
	return first
}

// take takes a part of a partition. Calls run there as soon as the last one has come and Import has
// returned. The error means that the stream is of no more use.
func (f *fetch) take(ctx context.Context, part *TransferPart) error {
	gain, wanted := f.left[part.Partition]
	if !wanted || f.long != nil && f.long.Partition != part.Partition {
		return fmt.Errorf("partition %d came unasked", part.Partition)
	}
	if part.Later {
		f.long.broken(ctx, errors.New("other partitions go first"))
		f.long = nil
		return nil
	}
	f.bytes.Add(uint64(len(part.Data)))
	if f.long == nil && part.More {
		f.long = f.begin(ctx, gain)
	}
	if part.More {
		f.long.write(part.Data)
		return nil
	}
	a := &Arrival{Gain: gain, State: bytes.NewReader(part.Data)}
	if part.Error != "" {
		f.long.broken(ctx, errors.New(part.Error))
		a.State, a.Err, f.long = nil, errors.New(part.Error), nil
	}
	if f.long == nil {
		f.imports.run(a)
	} else {
		f.long.write(part.Data)
		f.imports.follow(&f.long.Arrival, f.long.end())
		f.long = nil
	}
	delete(f.left, gain.Partition)
	f.waiting.Add(-1)
	f.arrived.Add(1)
	f.acks = append(f.acks, gain.Partition)
	f.mover.keyspace.stats.add(PartitionsReceived)
	return nil
}

// longArrival is a partition whose Import runs while its state comes. A nil one ignores everything.
type longArrival struct {
	Arrival
	pipe     *io.PipeWriter
	imported <-chan error
}

func (f *fetch) begin(ctx context.Context, gain Gain) *longArrival {
	r, w := io.Pipe()
	l := &longArrival{Arrival: Arrival{Gain: gain, State: r}, pipe: w}
	stop := context.AfterFunc(ctx, func() { _ = r.CloseWithError(ctx.Err()) }) // an Import that does not read holds nobody up for ever
	l.imported = f.mover.keyspace.begin("Import of "+f.mover.keyspace.service, func() error {
		defer stop()
		defer r.Close() // whatever Import has left unread
		return f.mover.take(&l.Arrival)
	})
	return l
}

func (l *longArrival) write(b []byte) { _, _ = l.pipe.Write(b) }

func (l *longArrival) end() <-chan error {
	_ = l.pipe.Close()
	return l.imported
}

// broken makes Import fail, and waits for it.
func (l *longArrival) broken(ctx context.Context, err error) {
	if l != nil {
		_ = l.pipe.CloseWithError(fmt.Errorf("the state broke off: %w", err))
		_ = awaitImport(ctx, l.imported)
	}
}
