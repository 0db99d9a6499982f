package outbox

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/node"
)

// lastAnswers is how long a leaving node waits for the answers to calls in flight, after it has
// handed over its partitions.
const lastAnswers = time.Second

// noTaker is how long a leaving node waits while nobody fetches a partition.
const noTaker = 2 * time.Second

// changed handles an ownership change. It usually returns at once, because calls of other methods
// do not depend on the state of partitions. When this node leaves, it returns only after the
// partitions were handed over, as far as possible, and no call is in flight.
func (m *partitionManager) changed(c node.OwnershipChange) {
	self := m.node.Name()
	leaves := c.Old.Has(self) && !c.New.Has(self)
	m.sender.tableChanged(leaves, c.New.Has(self))
	m.wake()
	m.sender.retryNow()
	if !leaves {
		ready, _ := m.node.Ready()
		m.sender.begin(ready)
		return
	}
	m.handOver()
	if m.cfg.Ephemeral && m.node.Table().Len() > 0 {
		ctx, cancel := context.WithTimeout(m.ctx, m.cfg.Handover)
		m.sender.passOn(ctx)
		cancel()
	}
	m.sender.endAttempts(func() bool { return m.node.Table().Len() == 0 })
}

// handOver waits until other nodes have fetched the partitions that this node holds. It stops
// waiting if nobody fetches any more, for example because all nodes leave together.
func (m *partitionManager) handOver() {
	ctx, cancel := context.WithTimeout(m.ctx, m.cfg.Handover)
	defer cancel()
	held, since := m.state.Stats().Held, time.Now()
	waitUntil(ctx, func() bool {
		if now := m.state.Stats().Held; now != held {
			held, since = now, time.Now()
		}
		return held == 0 || m.node.Table().Len() == 0 || time.Since(since) > noTaker
	})
	if left := m.state.Stats().Held; left > 0 {
		m.cfg.Logger.Warn().Int("partitions", left).Msg("leaving with partitions that nobody has taken: they wait for this node's return")
	}
}

// tableChanged stops making calls if the node leaves. They begin again only once it is back in the
// table.
func (s *sender) tableChanged(leaves, listed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.schedule.leaving = leaves || s.schedule.leaving && !listed
	if leaves {
		s.runLocked(false)
	}
}

// endAttempts ends the attempts in flight after giving them a moment to be answered. It does not
// wait if alone reports that no node is left to answer. No new attempt begins.
func (s *sender) endAttempts(alone func() bool) {
	ctx, cancel := context.WithTimeout(s.ctx, lastAnswers)
	defer cancel()
	waitUntil(ctx, func() bool { return alone() || s.inFlight() == 0 })
	s.mu.Lock()
	cut := len(s.schedule.workers)
	for w := range s.schedule.workers {
		w.stop()
	}
	left := s.schedule.pending
	s.mu.Unlock()
	waitUntil(s.ctx, func() bool { return s.inFlight() == 0 })
	if left == 0 {
		return
	}
	why := "they are made when this node starts again"
	if alone() {
		why = "nobody is left to take them; " + why
	}
	s.cfg.Logger.Warn().Int("pending", left).Int("cut_short", cut).Msg("leaving with pending durable calls: " + why)
}

// inFlight returns the number of calls in flight, or slightly more.
func (s *sender) inFlight() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.schedule.workers)
}

// waitUntil waits until holds returns true or ctx ends.
func waitUntil(ctx context.Context, holds func() bool) {
	for pause := time.Millisecond; !holds(); pause = min(2*pause, roundPause) {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}
