package storeclient

import (
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

const (
	// A transaction or a read is large from largeBytes on. Large ones have their own batches, because all
	// members of a batch wait for the slowest.
	largeBytes = 256 << 10
	// writeCost is the number of bytes that take a store about as long to write as one more row or message.
	writeCost = 2 << 10
	// readCost is the same for reading.
	readCost = 256

	// largeTTL is how long after a large read similar ones are expected to be large.
	largeTTL      = time.Minute
	maxLargeReads = 4096
)

// isLarge reports whether a transaction of the given Size is large. The number of results does not count, because
// those calls would cost no less on separate keys.
func isLarge(txn *store.Txn, size int) bool {
	records := len(txn.Updates) + len(txn.Remove) + len(txn.Send)
	for i := range txn.Changes {
		records += 1 + len(txn.Changes[i].Rows) + len(txn.Changes[i].Discard)
	}
	return size+records*writeCost >= largeBytes
}

// preparedJob is a Job whose transaction has turned out to be large or busy, or to exceed its share.
type preparedJob struct {
	Job
	txn   store.Txn
	since time.Time // when it was first busy, or zero
	grant grant     // set while it waits for its share, and until its next batch
}

func prepared(job Job, txn *store.Txn) *preparedJob {
	if p, ok := job.(*preparedJob); ok {
		return p
	}
	return &preparedJob{Job: job, txn: *txn}
}

func (j *preparedJob) Prepare() (store.Txn, bool) {
	if c, ok := j.Job.(*commit); ok { // its caller may have given up meanwhile
		return c.Prepare()
	}
	return j.txn, true
}

// largeReads predicts the size of a read from earlier ones of its entity and type. The zero value is empty.
//
// Invariant: seen has at most maxLargeReads entries.
type largeReads struct {
	mu   sync.RWMutex
	seen map[readClass]time.Time
}

type readClass struct {
	entity store.EntityID
	typ    store.ReadType
}

func (l *largeReads) expects(read *store.Read) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	seen, ok := l.seen[readClass{read.Entity, read.Type}]
	return ok && time.Since(seen) < largeTTL
}

func (l *largeReads) observe(read *store.Read, v *store.Value) {
	size := len(v.Record.State)
	for _, row := range v.Rows {
		size += readCost + len(row.Key) + len(row.Value)
	}
	if v.Result != nil {
		size += len(v.Result.Value)
	}
	if v.Message != nil {
		size += len(v.Message.Body) + len(v.Message.Reply)
	}
	if size < largeBytes {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seen == nil || len(l.seen) == maxLargeReads {
		l.seen = map[readClass]time.Time{}
	}
	l.seen[readClass{store.EntityID{Kind: read.Entity.Kind, Key: strings.Clone(read.Entity.Key)}, read.Type}] = time.Now()
}
