package storeclient

import "sync"

// batcher groups the items that arrive while earlier batches are in flight. It adds no delay: an
// item that finds an idle worker is sent alone.
//
// Invariant: if queue is not empty, at least one worker is running.
type batcher[T any] struct {
	maxWorkers int
	// flush processes a prefix of items, and returns its length, which is at least 1.
	flush func(items []T) int

	mu      sync.Mutex
	queue   []T
	workers int
}

// maxBatch limits the number of items in a batch.
const maxBatch = 1024

func (b *batcher[T]) add(item T) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queue = append(b.queue, item)
	if b.workers < b.maxWorkers {
		b.workers++
		go b.work()
	}
}

func (b *batcher[T]) work() {
	for items := b.take(); items != nil; items = b.take() {
		for len(items) > 0 {
			items = items[b.flush(items[:min(len(items), maxBatch)]):]
		}
	}
}

// take returns all queued items. If there are none, it retires the calling worker.
func (b *batcher[T]) take() (items []T) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if items, b.queue = b.queue, nil; items == nil {
		b.workers--
	}
	return items
}
