package storeclient

import (
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/observability/metrics"
)

const (
	// A batch is overdue after overdueFactor times the recent latency, but not before minOverdue.
	overdueFactor = 3
	minOverdue    = 5 * time.Millisecond
	// initialLatency stands for the recent latency until batches have been timed.
	initialLatency = 10 * time.Millisecond
	// After a batch of minGather items or more, the next one waits for up to the recent latency, but at most maxGather.
	minGather = 6
	maxGather = 10 * time.Millisecond
)

// batchLimits configures a batcher.
type batchLimits struct {
	items      int           // per batch
	inFlight   int           // batches
	maxOverdue time.Duration // after which a batch is overdue, whatever the recent latency
	gather     bool          // see gatherLocked
}

// batchQueue is a *batcher, which the packages that use a Client need not compile.
type batchQueue[T any] interface {
	add(item T)
	putBack(items []T)
	overdueBatches() uint64
}

// batcher groups the items that arrive while a batch is in flight. An item that
// finds it idle is sent alone. A second batch in flight would only make both smaller, so the next one
// waits, unless the previous one is overdue.
//
// Invariant: if queue is not empty, blocked is set or workers has reached limits.inFlight.
type batcher[T any] struct {
	limits batchLimits
	spawn  func(func())
	// flush processes items, except those that it passes to putBack. It reports whether it has used the store.
	flush   func(items []T) bool
	overdue metrics.Counter

	mu       sync.Mutex
	queue    []T
	workers  int           // each has one batch
	blocked  bool          // one of these batches is not overdue, or its worker gathers the next
	latency  time.Duration // a moving average
	gathered chan struct{} // closed when queue has wanted items; nil unless a worker waits for that
	wanted   int
}

func newBatcher[T any](limits batchLimits, spawn func(func()), flush func([]T) bool) *batcher[T] {
	return &batcher[T]{limits: limits, spawn: spawn, flush: flush, latency: initialLatency}
}

func (b *batcher[T]) add(item T) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.queue = append(b.queue, item); b.gathered != nil && len(b.queue) >= b.wanted {
		close(b.gathered)
		b.gathered = nil
	}
	b.startLocked()
}

// putBack returns the items that do not fit into a batch to the front of the queue.
func (b *batcher[T]) putBack(items []T) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queue = slices.Concat(items, b.queue)
	b.startLocked()
}

func (b *batcher[T]) startLocked() {
	if b.reserveLocked() {
		b.spawn(b.work)
	}
}

// reserveLocked reports whether the next batch may start. If so, the caller must send it.
func (b *batcher[T]) reserveLocked() bool {
	if len(b.queue) == 0 || b.blocked || b.workers == b.limits.inFlight {
		return false
	}
	b.blocked = true
	b.workers++
	return true
}

func (b *batcher[T]) work() {
	b.mu.Lock()
	for more := true; more; more = b.reserveLocked() {
		items := b.queue
		if b.queue = nil; len(items) > b.limits.items {
			items, b.queue = items[:b.limits.items], items[b.limits.items:]
		}
		allowed := min(max(overdueFactor*b.latency, minOverdue), b.limits.maxOverdue)
		b.mu.Unlock()
		began := time.Now()
		timer := time.AfterFunc(allowed, b.markOverdue)
		sent := b.flush(items)
		clear(items) // the queue may share their array
		b.mu.Lock()
		if sent { // the cap keeps one stall from hiding the next
			b.latency += (min(time.Since(began), allowed) - b.latency) / 8
		}
		if timer.Stop() {
			b.gatherLocked(len(items))
			b.blocked = false
		}
		b.workers--
	}
	b.mu.Unlock()
}

// gatherLocked lets the next batch grow under load, because a batch costs a store about as much as 30 of its items. It
// waits for most callers of the finished items to return, and releases the lock meanwhile.
func (b *batcher[T]) gatherLocked(finished int) {
	b.wanted = min((len(b.queue)+finished)*3/4, b.limits.items/4)
	if !b.limits.gather || finished < minGather || len(b.queue) >= b.wanted {
		return
	}
	gathered := make(chan struct{})
	limit := time.NewTimer(min(b.latency, maxGather))
	defer limit.Stop()
	b.gathered = gathered
	b.mu.Unlock()
	select {
	case <-gathered:
	case <-limit.C:
	}
	b.mu.Lock()
	b.gathered = nil
}

func (b *batcher[T]) overdueBatches() uint64 { return b.overdue.Load() }

func (b *batcher[T]) markOverdue() {
	b.overdue.Add(1)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.blocked = false
	b.startLocked()
}
