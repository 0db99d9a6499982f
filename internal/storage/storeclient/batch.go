package storeclient

import "sync"

// batcher groups the items that arrive while a batch is in flight. It adds no delay: an item that
// finds it idle is sent alone. A second batch in flight would only make both smaller.
//
// Invariant: if queue is not empty, work is running.
type batcher[T any] struct {
	spawn func(func())
	// flush processes a prefix of items, and returns its length, which is at least 1.
	flush func(items []T) int

	mu      sync.Mutex
	queue   []T
	running bool
}

const maxBatch = 1024

func (b *batcher[T]) add(item T) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queue = append(b.queue, item)
	if !b.running {
		b.running = true
		b.spawn(b.work)
	}
}

func (b *batcher[T]) work() {
	for items := b.take(); items != nil; items = b.take() {
		for len(items) > 0 {
			items = items[b.flush(items[:min(len(items), maxBatch)]):]
		}
	}
}

// take returns all queued items. If there are none, work must return.
func (b *batcher[T]) take() (items []T) {
	b.mu.Lock()
	defer b.mu.Unlock()
	items, b.queue, b.running = b.queue, nil, b.queue != nil
	return items
}
