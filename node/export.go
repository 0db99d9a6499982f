package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// transfer serves Transfer.
func (r *routing) transfer(ctx context.Context, s *rpc.ServerStream[TransferRequest, TransferReply]) error {
	req, err := s.Recv()
	if err != nil {
		return err
	}
	if about, ok := rpc.InfoFrom(ctx); !ok || about.Peer != req.Node || about.Caller.Name != req.Node || !about.Caller.Member {
		return rpc.Errorf(rpc.PermissionDenied, "%s is for members, about themselves", Transfer.Name())
	}
	k := r.findSpace(req.Service)
	if k == nil || k.mover.Load() == nil {
		return rpc.Errorf(rpc.FailedPrecondition, "node %s hands over no state of %.128q", r.cfg.Name, req.Service)
	}
	m := k.mover.Load()
	to := receiver{req.Node, req.Fetch}
	m.gave(to, req.Arrived)
	x := &exporter{
		ctx: ctx, mover: m, to: to, stream: s, hand: &hand{base: r.base, what: "Export of " + k.service},
		stalled: time.NewTicker(m.Within / 8), window: newReplyWindow(m.Within / 100),
	}
	x.first.Store(&req.First)
	arrived := make(chan error, 1)
	go func() {
		for {
			ack, err := s.Recv()
			if err != nil {
				arrived <- err
				return
			}
			m.gave(to, ack.Arrived)
			x.first.Store(&ack.First)
			x.window.answered()
		}
	}()
	if err := x.run(req.Partitions); err != nil {
		return err
	}
	if err := <-arrived; err != io.EOF {
		return err
	}
	return nil
}

// receiver is one fetch of another node.
type receiver struct {
	node  string
	fetch uint64
}

// exporter sends the state of partitions over one stream.
type exporter struct {
	ctx     context.Context
	mover   *mover
	to      receiver
	stream  *rpc.ServerStream[TransferRequest, TransferReply]
	hand    *hand
	stalled *time.Ticker
	window  *replyWindow

	mu     sync.Mutex    // held while something is sent
	reply  TransferReply // what was not sent yet
	size   int           // of its data
	sent   time.Time     // when the latest reply was
	broken error         // why the stream is of no more use

	first atomic.Pointer[[]uint32] // partitions that calls wait for
	later []uint32                 // those that were put off, because their state is long
	left  int                      // how many others have yet to be sent
}

// Limits of a reply. One partition may exceed transferParts by little.
const (
	transferSize  = 64 << 10 // bytes of state
	transferParts = 1000
	transferPause = time.Millisecond // since the last reply; then the next one is not filled up
)

// longState is after how many bytes a partition is put off while there are others. Where the rate
// is bounded, sending them twice would cost more than it gains.
const longState = 8 << 20

// run sends the partitions that this node has lost, each as soon as no call runs there.
func (x *exporter) run(partitions []uint32) error {
	m := x.mover
	defer x.hand.giveUp()
	defer x.stalled.Stop()
	var busy []uint32
	planted := m.keyspace.cfg.Sim.Hooks.Planted()
	if i := slices.IndexFunc(partitions, func(p uint32) bool { return p >= m.keyspace.cfg.Table.Partitions }); i >= 0 {
		return rpc.Errorf(rpc.InvalidArgument, "no partition %d", partitions[i])
	}
	for p := range x.ordered(partitions) {
		switch {
		case m.keeps(p) && !planted.EagerClaim: // the other node asks again
		case m.gate.trySeal(p) || planted.ExportUnderCalls || planted.EagerClaim:
			if err := x.send(p); err != nil {
				return err
			}
		default:
			busy = append(busy, p)
		}
	}
	busy, err := x.sendLong(busy)
	if err != nil {
		return err
	}
	if err := x.sendBusy(busy); err != nil {
		return err
	}
	x.mu.Lock()
	x.reply.End = true
	x.mu.Unlock()
	return x.flush()
}

// ordered returns an iterator over the partitions, once each, that prefers those that calls wait
// for by then.
func (x *exporter) ordered(partitions []uint32) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		left := make(map[uint32]bool, len(partitions))
		for _, p := range partitions {
			left[p] = true
		}
		for _, p := range partitions {
			x.awaitRoom()
			now := []uint32{p}
			if first := x.first.Swap(nil); first != nil {
				now = append(*first, p)
			}
			for _, next := range now {
				if !left[next] {
					continue
				}
				delete(left, next)
				if x.left = len(left); !yield(next) {
					return
				}
			}
		}
	}
}

// awaitRoom waits until the next reply would not queue behind many others.
func (x *exporter) awaitRoom() {
	if x.window.await(x.ctx) {
		x.mu.Lock()
		x.sent = time.Now() // the wait does not count as time for filling a reply
		x.mu.Unlock()
	}
}

// sendLong sends the partitions that were put off, each after the busy ones that are free by then.
// It returns those that still are not.
func (x *exporter) sendLong(busy []uint32) ([]uint32, error) {
	for _, long := range x.later {
		var rest []uint32
		for _, p := range busy {
			if !x.mover.gate.trySeal(p) {
				rest = append(rest, p)
			} else if err := x.send(p); err != nil {
				return nil, err
			}
		}
		busy = rest
		if err := x.send(long); err != nil {
			return nil, err
		}
	}
	return busy, nil
}

// sendBusy sends partitions in which calls run.
func (x *exporter) sendBusy(partitions []uint32) error {
	m := x.mover
	ctx, cancel := context.WithCancel(x.ctx)
	defer cancel()
	patience, stop := context.WithTimeout(m.keyspace.ctx, m.Within*3/4)
	defer stop()
	type sealed struct {
		partition uint32
		cut       int
		ok        bool
	}
	ended := make(chan sealed, len(partitions))
	for _, p := range partitions {
		go func() {
			cut, ok := m.gate.seal(ctx, patience, p)
			if cut > 0 {
				m.interrupt(p)
			}
			ended <- sealed{p, cut, ok}
		}()
	}
	for range partitions {
		if err := x.flush(); err != nil { // what is here need not wait
			return err
		}
		s := <-ended
		if s.cut > 0 {
			m.keyspace.stats.add(CallsCut)
			m.repeats.Warn().Str("service", m.keyspace.service).Uint32("partition", s.partition).Int("calls", s.cut).
				Msg("calls took too long when their keys moved; their callers get an error")
		}
		if !s.ok {
			continue
		}
		if err := x.send(s.partition); err != nil {
			return err
		}
	}
	return nil
}

// send sends the state of one partition, perhaps with that of others.
func (x *exporter) send(partition uint32) error {
	m := x.mover
	m.mu.Lock()
	to, before := m.given[partition], m.exports[partition]
	ended := make(chan struct{})
	if to == "" && before == nil {
		m.exports[partition], m.sent[partition] = ended, x.to
	}
	m.mu.Unlock()
	switch {
	case to != "":
		return x.add(TransferPart{Partition: partition, Error: fmt.Sprintf("node %s had taken the state, and is gone", to)})
	case before != nil: // another node asks as well; this one asks again
		return nil
	}
	w := &exportWriter{exporter: x, part: TransferPart{Partition: partition}, active: time.Now()}
	err := w.await(x.hand.start(func() error {
		defer func() {
			m.mu.Lock()
			delete(m.exports, partition)
			m.mu.Unlock()
			close(ended)
		}()
		return m.Export(partition, w)
	}))
	if w.long {
		x.later = append(x.later, partition)
		return x.add(TransferPart{Partition: partition, Later: true})
	}
	if err != nil && x.ctx.Err() == nil {
		m.keyspace.stats.add(HandoverFailures)
		m.repeats.Error().Err(err).Str("service", m.keyspace.service).Uint32("partition", partition).Msg("the state of a partition could not be exported")
		w.part.Error = err.Error()
	}
	m.keyspace.stats.add(PartitionsSent)
	return x.add(w.part)
}

// add puts a part into the next reply.
func (x *exporter) add(part TransferPart) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.reply.Parts = append(x.reply.Parts, part)
	if x.size += len(part.Data); x.size >= transferSize || len(x.reply.Parts) >= transferParts || time.Since(x.sent) > transferPause {
		return x.flushLocked()
	}
	return x.broken
}

func (x *exporter) flush() error {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.flushLocked()
}

func (x *exporter) flushLocked() error {
	if x.broken == nil {
		x.broken = x.mover.pace(x.ctx, x.size)
	}
	if x.broken == nil && (len(x.reply.Parts) > 0 || x.reply.End) {
		x.window.ahead.Add(1)
		x.broken = x.stream.Send(&x.reply)
		x.reply.Parts, x.size, x.sent = x.reply.Parts[:0], 0, time.Now()
	}
	return x.broken
}

// exportWriter takes what Export writes of one partition.
type exportWriter struct {
	exporter *exporter
	mu       sync.Mutex
	part     TransferPart // what is in no reply yet
	active   time.Time    // when Export began, or a Write returned
	over     bool         // nobody waits for Export any more
	sent     int          // bytes in replies
	long     bool         // the partition is put off
}

// await waits for Export, but not for one that has neither written nor returned for a while.
func (w *exportWriter) await(exported <-chan error) error {
	for {
		select {
		case err := <-exported:
			return err
		case <-w.exporter.stalled.C:
		}
		if !w.mu.TryLock() { // a Write is under way; waiting for its mutex would stop virtual time
			continue
		}
		if time.Since(w.active) >= w.exporter.mover.Within/8 || w.exporter.ctx.Err() != nil {
			w.over = true
			w.mu.Unlock()
			w.exporter.hand.giveUp()
			return errors.New("it neither returns nor writes")
		}
		w.mu.Unlock()
	}
}

// Write implements io.Writer.
func (w *exportWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.over {
		return 0, errors.New("node: Export took too long")
	}
	defer func() { w.active = time.Now() }() // a wait for the network is not the fault of Export
	written := 0
	for len(b) > 0 {
		if len(w.part.Data) == transferSize {
			if w.sent += transferSize; w.sent > longState && w.exporter.left > 0 && w.exporter.mover.Rate == 0 {
				w.long, w.over = true, true
				return written, errors.New("node: others go first; Export runs again")
			}
			w.part.More = true
			if err := w.exporter.add(w.part); err != nil {
				return written, err
			}
			w.part = TransferPart{Partition: w.part.Partition}
		}
		n := min(transferSize-len(w.part.Data), len(b))
		w.part.Data = append(w.part.Data, b[:n]...)
		written, b = written+n, b[n:]
	}
	return written, nil
}
