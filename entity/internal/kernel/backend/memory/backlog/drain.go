package backlog

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
)

const (
	pollInterval = 10 * time.Millisecond
	// stallAfter ends the wait for a queue that does not advance. Its target may be in a partition that waits to move.
	stallAfter = time.Second
	// maxMoveWait bounds how long the calls to a partition wait for its messages.
	maxMoveWait = 10 * time.Second
)

// AwaitMove waits for the messages of a partition that takes no more calls, so that those from its next owner cannot
// overtake them. If it gives up, the messages are still sent.
func (b *Backlog) AwaitMove(partition uint32) {
	left, isWorthWaiting := b.progressOf(partition)
	for isWorthWaiting && pause.Sleep(b.lifetime, pollInterval) {
		left, isWorthWaiting = b.progressOf(partition)
	}
	if left > 0 {
		b.log.Warn().Uint32("partition", partition).Int("messages", left).
			Msg("in-memory entities move before their messages have arrived; later ones may overtake those")
	}
}

func (b *Backlog) progressOf(partition uint32) (left int, isWorthWaiting bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	from := b.sources[partition]
	if from == nil {
		return 0, false
	}
	now := time.Now()
	isAdvancing := false
	for q, count := range from.queued {
		left += count
		isAdvancing = isAdvancing || now.Sub(q.advanced) < stallAfter
	}
	hasTime := now.Sub(from.added) < maxMoveWait && (b.moveDeadline.IsZero() || now.Before(b.moveDeadline))
	return left, isAdvancing && hasTime
}

// Drain waits until no call may send and the backlog is empty, or ctx is done. It also makes AwaitMove give up halfway to
// ctx's deadline, which leaves time for the handoff.
func (b *Backlog) Drain(ctx context.Context, hasCalls func() bool) {
	if deadline, ok := ctx.Deadline(); ok {
		b.mu.Lock()
		b.moveDeadline = deadline.Add(-time.Until(deadline) / 2)
		b.mu.Unlock()
	}
	// A call may end between the first two checks. The first only saves the cost of the second.
	for (!b.isEmpty() || hasCalls() || !b.isEmpty()) && pause.Sleep(ctx, pollInterval) {
	}
}

func (b *Backlog) isEmpty() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queues) == 0
}
