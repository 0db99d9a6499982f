package delivery

import (
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/message"
	"github.com/meshnode/meshnode/entity/store"
)

const (
	// A batch has at most maxBatch messages, and batchGrowth times as many as the previous one.
	maxBatch    = 256
	batchGrowth = 4
	// batchTime is how long a batch should take at most.
	batchTime = message.BatchWait / 2
	// maxTargets bounds the memory of backlogs.
	maxTargets = 8192
)

// backlogs infers from a node's deliveries which targets have a backlog, so that a lone message costs no
// query for its successors. The zero value is empty.
//
// Invariant: latest has at most maxTargets entries.
type backlogs struct {
	mu     sync.Mutex
	latest map[store.EntityID]pastBatch
}

// pastBatch describes the delivery of one or more ordered messages.
type pastBatch struct {
	began          time.Time // store time
	took           time.Duration
	sent, consumed int
}

// batchSize returns the size for the batch that begins with m. It is 0 unless m was already waiting when this node
// last delivered to its target.
func (b *backlogs) batchSize(m *store.Message) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	past := b.latest[m.Target]
	if !m.Created.Before(past.began) {
		return 0
	}
	size := past.consumed
	if size == past.sent {
		size *= batchGrowth
	}
	inTime := time.Duration(past.consumed) * batchTime / max(past.took, time.Millisecond)
	return max(min(size, int(inTime), maxBatch), 1)
}

func (b *backlogs) record(target store.EntityID, past pastBatch) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.latest == nil || len(b.latest) == maxTargets {
		b.latest = map[store.EntityID]pastBatch{}
	}
	b.latest[target] = past
}
