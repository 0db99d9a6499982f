package outbox

import (
	"context"
	"errors"
	"sync"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/rpc"
)

// serveWhere returns what this box knows of the partitions.
func (m *partitionManager) serveWhere(ctx context.Context, req *whereRequest) (*whereReply, error) {
	if err := member(ctx, req.From); err != nil {
		return nil, err
	}
	reply := &whereReply{}
	for _, p := range req.Partitions {
		here := m.partition(p)
		if state := here.whereabouts(); state != 0 {
			reply.Answers = append(reply.Answers, whereAnswer{Partition: p, State: state, Epoch: here.Epoch, To: here.To})
		}
	}
	var err error
	reply.Known, err = m.learn(ctx, []string{req.From})
	return reply, err
}

// serveFetch hands partitions to their new owner.
func (m *partitionManager) serveFetch(ctx context.Context, req *fetchRequest) (*fetchReply, error) {
	if err := member(ctx, req.From); err != nil {
		return nil, err
	}
	each(req.Have, func(_ int, arrived moving) { m.confirm(arrived) })
	asked := req.Partitions[:min(len(req.Partitions), fetchMost)]
	epochs := make([]uint64, len(asked)) // 0: refused
	each(asked, func(i int, p uint64) { epochs[i] = m.offer(ctx, p, req.From) })
	reply := &fetchReply{}
	after, size := req.After, 0
	for i, p := range asked {
		if epochs[i] == 0 {
			reply.Refused = append(reply.Refused, p)
		} else if size < chunkBytes {
			c, err := m.state.Export(p, after, chunkBytes-size)
			if err != nil {
				return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
			}
			reply.Chunks = append(reply.Chunks, chunk{moving{p, epochs[i]}, c})
			size = sizeOf(&c, size)
		}
		after = nil
	}
	return reply, nil
}

// sizeOf returns the size of a reply once the chunk is added to it. A chunk that is not the last of
// its partition fills the reply.
func sizeOf(c *statestore.Chunk, size int) int {
	if !c.Last {
		return chunkBytes
	}
	for _, pair := range c.Pairs {
		size += len(pair.Key) + len(pair.Value)
	}
	return size + 64
}

// each calls do for all elements of a list concurrently, so that they share a commit, and waits for
// all of them.
func each[T any](list []T, do func(i int, one T)) {
	var wg sync.WaitGroup
	for i, one := range list {
		wg.Go(func() { do(i, one) })
	}
	wg.Wait()
}

// confirm ends a handover: the partition is on the new holder's disk. That remains true even if the
// call that reported it is cancelled, so confirm does not use that call's context.
func (m *partitionManager) confirm(arrived moving) {
	if err := m.state.ConfirmHandover(m.ctx, arrived.Partition, arrived.Epoch); err != nil && m.ctx.Err() == nil {
		m.cfg.Logger.Warn().Err(err).Str("partition", m.services.text(arrived.Partition)).Msg("a partition that was handed over")
	}
}

// offer begins to hand a partition to the node that asks for it. It returns the epoch of the
// handover, or 0 if the partition cannot be handed over from here.
func (m *partitionManager) offer(ctx context.Context, p uint64, to string) uint64 {
	d := m.partition(p).onRequest(to, ownerOf(m.node, p))
	if d.step == stepRecall && m.recall(ctx, p) {
		d = m.partition(p).onRequest(to, ownerOf(m.node, p))
	}
	if d.step != stepOffer {
		return 0
	}
	epoch, err := m.state.Offer(ctx, p, to)
	if err != nil {
		return 0
	}
	return epoch
}

// recall asks the node that a partition is on its way to not to take it, and acts on the answer. It
// reports whether the partition is held here now.
func (m *partitionManager) recall(ctx context.Context, p uint64) bool {
	here := m.partition(p)
	if here.State != statestore.Offered {
		return false
	}
	reply, err := refuseMethod.Call(ctx, dispatch.IsolatedCaller{Caller: m.node}, &moving{p, here.Epoch}, rpc.Peer(here.To), rpc.Timeout(askTimeout))
	answer := recallPromised
	switch {
	case err != nil && m.abandoned(here.To):
		answer = recallAbandoned
	case err != nil:
		answer = recallSilent
	case reply.Here:
		answer = recallTooLate
	}
	d := here.onRecall(answer)
	if d.step == stepConfirm {
		m.confirm(moving{p, here.Epoch})
	}
	if d.step != stepReclaim {
		return false
	}
	if _, err := m.state.Reclaim(ctx, p, here.Epoch); err != nil {
		return false
	}
	if d.doubt == doubtSilent {
		m.count(func(c *Counts) { c.OrphansServed++ })
	}
	if d.doubt != doubtNone {
		m.cfg.Logger.Warn().Str("partition", m.services.text(p)).Str("to", here.To).Bool("abandoned", d.doubt == doubtAbandoned).
			Msg("serving a partition that was on its way to a node that does not answer: what that one did with it is lost")
	}
	return true
}

// sweep asks the nodes to which partitions are on their way whether these have arrived or were
// refused. The message that said so may have been lost.
func (m *partitionManager) sweep() {
	by := map[string][]uint64{}
	for _, p := range m.state.Held(statestore.Offered) {
		if h, _ := m.state.Where(p); h.State == statestore.Offered {
			by[h.To] = append(by[h.To], p)
		}
	}
	for to, parts := range by {
		_ = m.compare(to, parts) // the next sweep asks again
	}
}

// compare asks a node what it knows of partitions whose state is here, and acts on the answers.
func (m *partitionManager) compare(with string, parts []uint64) error {
	reply, err := m.askOne(with, parts)
	if err != nil {
		return err
	}
	for _, a := range reply.Answers {
		here := m.partition(a.Partition)
		switch here.onNews(with, a.State, a.Epoch).step {
		case stepRecall:
			m.recall(m.ctx, a.Partition)
		case stepConfirm:
			m.confirm(moving{a.Partition, here.Epoch})
		case stepRelinquish:
			m.relinquish(a.Partition, a.Epoch, with)
		}
	}
	return nil
}

// serveRefuse promises not to take a partition, unless it has already arrived here.
func (m *partitionManager) serveRefuse(ctx context.Context, req *moving) (*refuseReply, error) {
	if err := member(ctx, ""); err != nil {
		return nil, err
	}
	err := m.state.Refuse(ctx, req.Partition, req.Epoch)
	if errors.Is(err, statestore.ErrHeld) {
		return &refuseReply{Here: true}, nil
	}
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	return &refuseReply{}, nil
}

// fetch fetches partitions from their holder and reports whether any has arrived.
func (m *partitionManager) fetch(from string, parts []uint64) (got bool) {
	req := fetchRequest{From: m.node.Name(), Partitions: parts}
	for len(req.Partitions) > 0 || len(req.Have) > 0 {
		reply, err := fetchMethod.Call(m.ctx, dispatch.IsolatedCaller{Caller: m.node}, &req, rpc.Peer(from), rpc.Timeout(m.cfg.Attempt))
		if err != nil {
			m.cfg.Logger.Debug().Err(err).Str("from", from).Int("partitions", len(req.Partitions)).Msg("partitions cannot be fetched yet")
			return got
		}
		if len(reply.Refused) == 0 && len(reply.Chunks) == 0 {
			return got // no progress: the next round asks again who has them
		}
		req = m.store(from, &req, reply)
		got = got || len(req.Have) > 0
		m.count(func(c *Counts) { c.Fetched += uint64(len(req.Have)) })
	}
	return got
}

// store writes the reply to a fetch to disk and returns the next request.
func (m *partitionManager) store(from string, req *fetchRequest, reply *fetchReply) fetchRequest {
	failed := make([]error, len(reply.Chunks))
	each(reply.Chunks, func(i int, c chunk) { failed[i] = m.state.Import(m.ctx, c.Partition, c.Epoch, c.Chunk) })
	next := fetchRequest{From: req.From}
	answered := make(map[uint64]bool, len(reply.Refused)+len(reply.Chunks))
	for _, p := range reply.Refused {
		answered[p] = true
	}
	for i, c := range reply.Chunks {
		answered[c.Partition] = true
		switch {
		case failed[i] != nil:
			m.cfg.Logger.Warn().Err(failed[i]).Str("from", from).Str("partition", m.services.text(c.Partition)).Msg("a partition cannot be stored")
		case c.Chunk.Last:
			next.Have = append(next.Have, c.moving)
		default: // the rest of this partition comes first
			next.Partitions, next.After = []uint64{c.Partition}, c.Chunk.Next
		}
	}
	for _, p := range req.Partitions {
		if !answered[p] {
			next.Partitions = append(next.Partitions, p)
		}
	}
	return next
}

// reconcile asks the other members after the start whether one of them has claimed a partition that
// this node holds. That happens if this node was believed to be gone (Config.Orphans). reconcile
// reports whether all members have answered.
func (m *partitionManager) reconcile() bool {
	held := m.state.Held(statestore.Held)
	if ready, _ := m.node.Ready(); !ready {
		return false
	}
	all := true
	for _, other := range m.node.Members().Members {
		if other.Name == m.node.Name() || len(held) == 0 {
			continue
		}
		if err := m.compare(other.Name, held); err != nil {
			all = all && rpc.CodeOf(err) == rpc.Unimplemented
		}
	}
	return all
}

// relinquish gives up a partition that another node has claimed.
func (m *partitionManager) relinquish(p uint64, epoch uint64, to string) {
	err := m.state.Relinquish(m.ctx, p, epoch, to)
	m.count(func(c *Counts) { c.Relinquished++ })
	m.cfg.Logger.Error().Err(err).Str("partition", m.services.text(p)).Str("to", to).Msg("a partition was claimed by another node while this one was away: what this one alone knew of it is lost")
}
