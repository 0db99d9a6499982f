package handoff

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/base/bufpool"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// maxBatches is how many batches are in flight to one peer, so that a large or slow partition
	// does not delay all others.
	maxBatches = 4
	// During rampUp, only one batch of firstPartitions is in flight. Each reply names the
	// partitions that calls wait for, so these overtake the others.
	rampUp          = 100 * time.Millisecond
	firstPartitions = 32
	// See cautiousLocked.
	cautionTime   = 5 * time.Minute
	cautiousBytes = 16 << 10
	// batchTime is how long a batch keeps starting further exports.
	batchTime = 10 * time.Millisecond
	// exportStall is how long finished exports wait for a slow one in their batch.
	exportStall = 100 * time.Millisecond
	// queryTimeout bounds one attempt at a query.
	queryTimeout = 30 * time.Second
)

// sendQueue holds the transfers to one peer that are in no batch yet.
//
// Invariant: it has a worker for as long as it is in Driver.queues.
type sendQueue struct {
	to      Process
	waiting []transfer
	workers int
	// The current limits of the batches in flight, and of the partitions in each.
	batches, partitions int
}

// export is a transfer with its state.
type export struct {
	transfer
	pieces [][]byte // pooled
}

func (d *Driver) enqueueLocked(t transfer) {
	q := d.queues[t.peer]
	if q == nil {
		q = &sendQueue{to: t.peer, batches: 1, partitions: firstPartitions}
		d.queues[t.peer] = q
		time.AfterFunc(rampUp, func() {
			d.mu.Lock()
			defer d.mu.Unlock()
			if !d.cautiousLocked(q.to) {
				q.batches = maxBatches
				q.partitions = batchPartitions
				d.startWorkersLocked(q)
			}
		})
	}
	q.waiting = append(q.waiting, t)
	d.startWorkersLocked(q)
}

func (d *Driver) startWorkersLocked(q *sendQueue) {
	for ; q.workers < q.batches && len(q.waiting) > 0 && d.ctx.Err() == nil; q.workers++ {
		d.tasks.Go(func() {
			for d.continueOrRetire(q) {
				d.sendBatch(q)
			}
		})
	}
}

// continueOrRetire returns true if there is work. Otherwise it deregisters the worker.
func (d *Driver) continueOrRetire(q *sendQueue) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(q.waiting) > 0 && d.ctx.Err() == nil {
		return true
	}
	if q.workers--; q.workers == 0 {
		delete(d.queues, q.to)
	}
	return false
}

// cancelQueuedLocked empties q and reports its transfers to the machine as unsent.
func (d *Driver) cancelQueuedLocked(q *sendQueue) {
	waiting := q.waiting
	q.waiting = nil
	for _, t := range waiting {
		d.stepLocked(sent{t.partition, unsent})
	}
}

func (d *Driver) sendBatch(q *sendQueue) {
	s, err := Push.Open(d.ctx, outbound.Resumable(d.cfg.Mesh), rpc.Peer(q.to.Name)) // before exporting, in case the peer is down
	if err != nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.failures[q.to.Name] = err
		d.cancelQueuedLocked(q)
		return
	}
	defer s.Close()
	if batch := d.exportBatch(q); len(batch) > 0 {
		d.deliver(s, q, batch)
	}
}

// sendEarly sends a batch's finished exports on a new stream, once exportStall has elapsed.
func (d *Driver) sendEarly(q *sendQueue, batch []export) {
	s, err := Push.Open(d.ctx, outbound.Resumable(d.cfg.Mesh), rpc.Peer(q.to.Name))
	if err != nil {
		for _, e := range batch {
			d.step(sent{e.partition, unsent})
		}
		return
	}
	defer s.Close()
	d.deliver(s, q, batch)
}

// deliver sends a batch, and gives the machine the outcomes.
func (d *Driver) deliver(s *rpc.ClientStream[PushRequest, PushReply], q *sendQueue, batch []export) {
	reply, err := d.exchange(s, q.to, batch)
	broke := err != nil
	outcomes := make(map[uint32]outcome, len(batch))
	for _, r := range reply.Results {
		outcomes[r.Partition] = accepted
		if !r.Accepted {
			outcomes[r.Partition] = refused
			err = fmt.Errorf("it refused partition %d: %s", r.Partition, cmp.Or(reply.Error, "it is not the owner yet"))
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, e := range batch {
		if reply.NoHandoff {
			outcomes[e.partition] = refused
			err = errors.New("it serves the service without a handoff")
		}
		d.stepLocked(sent{e.partition, outcomes[e.partition]})
	}
	if err != nil {
		d.failures[q.to.Name] = err
	}
	if broke {
		maps.DeleteFunc(d.brokeAt, func(p Process, _ time.Time) bool { return !d.cautiousLocked(p) })
		d.brokeAt[q.to] = time.Now()
	}
	q.prefer(reply.Awaited)
}

// cautiousLocked reports whether a batch to a peer has recently failed. On a slow link, large batches
// can starve the probes of gossip and never complete. So small ones are sent, one at a time.
func (d *Driver) cautiousLocked(to Process) bool { return time.Since(d.brokeAt[to]) < cautionTime }

// prefer moves the transfers of partitions, which must be ascending, to the front of the queue.
func (q *sendQueue) prefer(partitions []uint32) {
	front := 0
	for i, t := range q.waiting {
		if _, found := slices.BinarySearch(partitions, t.partition); found {
			q.waiting[front], q.waiting[i] = t, q.waiting[front]
			front++
		}
	}
}

func (d *Driver) exportBatch(q *sendQueue) []export {
	var batch []export // guarded by mu
	takeLocked := func() (taken []export) {
		taken, batch = batch, nil
		return taken
	}
	defer time.AfterFunc(exportStall, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if finished := takeLocked(); finished != nil && d.ctx.Err() == nil {
			d.tasks.Go(func() { d.sendEarly(q, finished) })
		}
	}).Stop()
	began := time.Now()
	var count, bytes int
	untilReturn(func() {
		for bytes < batchBytes && time.Since(began) < batchTime {
			t, ok := d.dequeue(q, count, bytes)
			if !ok {
				return
			}
			count++
			d.export(t, func(pieces [][]byte, size int) {
				bytes += size
				d.mu.Lock()
				defer d.mu.Unlock()
				batch = append(batch, export{t, pieces})
			})
		}
	})
	d.mu.Lock()
	defer d.mu.Unlock()
	return takeLocked()
}

// export calls done with the state of a partition, if that can be sent.
func (d *Driver) export(t transfer, done func(pieces [][]byte, size int)) {
	state := new(stateWriter)
	partial := false
	d.mu.Lock()
	d.drain.noteExport(t.partition, state)
	d.mu.Unlock()
	d.cfg.Guard("Export", func() error {
		err := d.cfg.State.Export(t.partition, state)
		partial = errors.Is(err, ErrPartialExport)
		return err
	}, func(err error) {
		if err != nil {
			d.exportFailed(t, err, partial)
		}
		if pieces, size := state.close(); err == nil || partial {
			done(pieces, size)
		}
	})
}

// dequeue pops a transfer for a batch of size transfers and bytes bytes, unless that batch is full.
func (d *Driver) dequeue(q *sendQueue, size, bytes int) (t transfer, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	full := size >= q.partitions || bytes >= cautiousBytes && d.cautiousLocked(q.to)
	if ok = len(q.waiting) > 0 && !full && d.ctx.Err() == nil; ok {
		t = q.waiting[0]
		q.waiting = q.waiting[1:]
	}
	return t, ok
}

func (d *Driver) exportFailed(t transfer, err error, partial bool) {
	d.cfg.Stats.Add(stats.HandoffFailures)
	d.cfg.Log.Error().Err(err).Uint32("partition", t.partition).Bool("retried", !partial).Msg("export failed")
	err = fmt.Errorf("export of partition %d: %w", t.partition, err)
	d.mu.Lock()
	defer d.mu.Unlock()
	if !partial {
		d.failures[t.peer.Name] = err
		d.stepLocked(sent{t.partition, unsent})
	} else if !d.table.Has(d.cfg.Self.Name) {
		d.partial = err
	}
}

// exchange sends a batch and waits for the reply, without a timeout. The stream fails when the
// receiver is declared dead. The reply is empty if there is an error.
func (d *Driver) exchange(s *rpc.ClientStream[PushRequest, PushReply], to Process, batch []export) (PushReply, error) {
	err := d.sendStates(s, to, batch)
	if err == nil {
		err = s.CloseSend()
	}
	if err != nil && err != io.EOF { // after EOF, Recv has the reason
		return PushReply{}, err
	}
	reply, err := s.Recv()
	if err != nil {
		return PushReply{}, err
	}
	return *reply, nil
}

// sendStates packs the pieces of a batch into messages, and releases each piece once it is sent.
func (d *Driver) sendStates(s *rpc.ClientStream[PushRequest, PushReply], to Process, batch []export) error {
	req := PushRequest{Header: Header{d.cfg.Service, d.cfg.Self, to}}
	size := 0
	flush := func() error {
		d.pace(size)
		if err := s.Send(&req); err != nil {
			return err
		}
		d.mu.Lock()
		d.drain.noteSent(size)
		d.mu.Unlock()
		for _, c := range req.Chunks {
			bufpool.Put(c.Data)
		}
		req.Chunks = req.Chunks[:0]
		size = 0
		return nil
	}
	for _, e := range batch {
		if len(e.pieces) == 0 {
			e.pieces = [][]byte{nil}
		}
		for i, piece := range e.pieces {
			if size+len(piece)+chunkOverhead*(len(req.Chunks)+1) > messageBytes {
				if err := flush(); err != nil {
					return err
				}
			}
			e.pieces[i] = nil
			req.Chunks = append(req.Chunks, Chunk{e.partition, e.id, piece, i+1 < len(e.pieces)})
			size += len(piece)
		}
	}
	return flush()
}

// pace waits until Config.Rate has covered the bytes sent earlier, and charges n more.
func (d *Driver) pace(n int) {
	if d.cfg.Rate == 0 {
		return
	}
	d.mu.Lock()
	wait := max(time.Until(d.paced), 0)
	d.paced = time.Now().Add(wait + time.Duration(n)*time.Second/time.Duration(d.cfg.Rate))
	d.mu.Unlock()
	pause.Sleep(d.ctx, wait)
}

// queryLocked sends a query, unless it is still in flight.
func (d *Driver) queryLocked(to Process, q query) {
	if d.queries[to] == q.round {
		return
	}
	d.queries[to] = q.round
	req := &ConfirmRequest{Header{d.cfg.Service, d.cfg.Self, to}, d.machine.view.digest, q.partitions, q.since}
	d.tasks.Go(func() {
		reply, err := Confirm.Call(d.ctx, d.cfg.Mesh, req, rpc.Peer(to.Name), rpc.Timeout(queryTimeout))
		if err == nil {
			err = d.checkRange(reply.Blocked...)
		}
		if err == nil && reply.Digest != req.Digest {
			err = errors.New("the peer's member list differs from this node's")
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.queries[to] == q.round {
			delete(d.queries, to)
		}
		if err != nil {
			d.failures[to.Name] = err
			return
		}
		d.orphans.lastDeparted = cmp.Or(d.orphans.lastDeparted, reply.LastDeparted)
		d.stepLocked(answerReceived{to, answer{q.round, reply.Digest, reply.Clock, reply.Blocked}})
	})
}
