package mesh

import (
	"context"
	"slices"
	"time"
)

// gather is how many bytes may be queued before more large bodies have to wait for their turn. Data
// that outgrows the CPU caches takes longer to write than the wait costs.
const gather = 256 << 10

// writeQueue is the queue of callers that wait to queue a large body, first come, first served.
// When one gets its turn and there is still room, the next one gets its turn too. The writer's mu
// guards it.
type writeQueue struct {
	waiting []chan struct{} // each of capacity 1
	head    int             // index of the first one that still waits
}

func (t *writeQueue) any() bool { return t.head < len(t.waiting) }

func (t *writeQueue) enlist() chan struct{} {
	ch := make(chan struct{}, 1)
	t.waiting = append(t.waiting, ch)
	return ch
}

// letGo gives the next waiting caller its turn.
func (t *writeQueue) letGo() {
	for t.any() {
		next := t.waiting[t.head]
		t.waiting[t.head] = nil
		if t.head++; !t.any() {
			t.waiting, t.head = t.waiting[:0], 0
		}
		if next != nil {
			next <- struct{}{}
			return
		}
	}
}

// leave removes a caller that no longer waits. If it already had its turn, the next one gets it.
func (t *writeQueue) leave(ch chan struct{}) {
	if i := slices.Index(t.waiting[t.head:], ch); i >= 0 {
		t.waiting[t.head+i] = nil
		return
	}
	t.letGo()
}

// awaitTurnLocked waits until body may be queued, or until due, or until ctx or the connection
// ends. It releases the writer's lock while it waits, and holds it again when it returns. If it
// returns an error, nothing was sent.
func (c *Conn) awaitTurnLocked(ctx context.Context, due time.Time, body []byte) error {
	if len(body) < directBody || c.out.err != nil || len(c.out.buf) < gather && !c.out.queue.any() {
		return nil
	}
	turn := c.out.queue.enlist()
	c.out.mu.Unlock()
	err := c.awaitTurn(ctx, due, turn)
	c.out.mu.Lock()
	if err != nil {
		c.out.queue.leave(turn)
	}
	return err
}

func (c *Conn) awaitTurn(ctx context.Context, due time.Time, turn <-chan struct{}) error {
	var late <-chan time.Time
	if !due.IsZero() {
		timer := time.NewTimer(time.Until(due))
		defer timer.Stop()
		late = timer.C
	}
	select {
	case <-turn:
	case <-c.closed: // queueing then reports why
	case <-late:
		return context.DeadlineExceeded
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}
