package loan

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

const (
	// maxBatch is the most transactions in a batch.
	maxBatch = 256
	// maxBatchEntities is the most entities in a batch. An entity counts once for each of its transactions.
	maxBatchEntities = 1024
)

// queue groups the transactions of one node into batches. It is pure.
//
// A transaction starts at once, alone, unless a running batch has one of its entities. The transactions that have
// waited for the same batch and overlap form the next batch. So a hot key costs one loan and one commit for many
// transactions, whichever keys were called. The queue provides no mutual exclusion: overlapping batches wait in the
// mailboxes of their entities.
//
// Invariant: a batch that has started gets no more transactions.
type queue struct {
	// claims lists, for each entity, the running batches that have it in claimed. No list is empty.
	claims map[store.EntityID][]*queuedBatch
}

// queuedBatch is a running batch, as the queue sees it.
type queuedBatch struct {
	// txns are the transactions that the batch runs, in order.
	txns []*Txn
	// waiting are the transactions that start when the batch finishes.
	waiting []*Txn
	// claimed are the entities whose new transactions may wait for the batch. Only queue.claim changes it.
	claimed []store.EntityID
	// previous is how long the batch before this one took, or 0 if there was none.
	previous time.Duration
}

// size counts the transactions that run in the batch or wait for it.
func (b *queuedBatch) size() int { return len(b.txns) + len(b.waiting) }

// blocker returns the batch that t would wait for, or nil. It is the largest, so that small ones die out.
func (q *queue) blocker(t *Txn) *queuedBatch {
	var largest *queuedBatch
	for _, id := range t.entities {
		for _, b := range q.claims[id] {
			if largest == nil || b.size() > largest.size() {
				largest = b
			}
		}
	}
	return largest
}

// add returns the batches to start, which are none if t waits.
func (q *queue) add(t *Txn) []*queuedBatch {
	if b := q.blocker(t); b != nil {
		b.waiting = append(b.waiting, t)
		return nil
	}
	return q.form([]*Txn{t}, 0)
}

// finish ends a batch. unrun are its transactions that have not had their turn, and took is how long it has run.
// finish returns the batches to start, and sheds the transactions that would miss their deadlines in them.
func (q *queue) finish(
	b *queuedBatch, unrun []*Txn, took time.Duration, now time.Time,
) (started []*queuedBatch, shed []*Txn) {
	q.claim(b, nil)

	// The estimate is the shorter of the last two batches, so that a single slow one sheds nothing.
	estimate := min(took, b.previous)
	needed := estimate + estimate/2

	var next []*Txn
	for _, t := range slices.Concat(unrun, b.waiting) {
		if t.deadline.Sub(now) < needed {
			shed = append(shed, t)
		} else {
			next = append(next, t)
		}
	}
	return q.form(next, took), shed
}

// narrow reduces a slow batch to the transactions kept and the entities claimed. Of the evicted and the waiting
// transactions, only those that need a claimed entity wait for it. It returns the batches of the others.
func (q *queue) narrow(b *queuedBatch, kept, evicted []*Txn, claimed []store.EntityID) []*queuedBatch {
	others := slices.Concat(evicted, b.waiting)
	b.txns = kept
	b.waiting = nil
	q.claim(b, claimed)

	isClaimed := func(id store.EntityID) bool { return slices.Contains(q.claims[id], b) }
	var free []*Txn
	for _, t := range others {
		if slices.ContainsFunc(t.entities, isClaimed) {
			b.waiting = append(b.waiting, t)
		} else {
			free = append(free, t)
		}
	}
	return q.form(free, 0)
}

// form makes a batch of each set of overlapping transactions. Those that do not fit into the batch wait for it.
func (q *queue) form(txns []*Txn, previous time.Duration) (started []*queuedBatch) {
	for _, set := range overlapping(txns) {
		n := countFitting(set)
		b := &queuedBatch{txns: set[:n], waiting: set[n:], previous: previous}
		q.claim(b, union(b.txns))
		started = append(started, b)
	}
	return started
}

// countFitting returns how many of the first transactions fit into one batch. The first one always does.
func countFitting(txns []*Txn) int {
	limit := maxBatch
	entities := 0
	for i, t := range txns {
		// One transaction can make its whole batch fail, so each of its rollbacks divides the limit by four.
		limit = min(limit, maxBatch>>(2*t.rollbacks))
		entities += len(t.entities)

		full := i >= limit || entities > maxBatchEntities
		if full && i > 0 {
			return i
		}
	}
	return len(txns)
}

// claim replaces b.claimed, and keeps q.claims in step with it.
func (q *queue) claim(b *queuedBatch, entities []store.EntityID) {
	for _, id := range b.claimed {
		q.claims[id] = slices.DeleteFunc(q.claims[id], func(other *queuedBatch) bool { return other == b })
		if len(q.claims[id]) == 0 {
			delete(q.claims, id)
		}
	}

	b.claimed = entities
	for _, id := range entities {
		q.claims[id] = append(q.claims[id], b)
	}
}

// overlapping splits transactions into sets without a common entity, by union-find. It keeps their order.
func overlapping(txns []*Txn) [][]*Txn {
	// parent links the index of a transaction to an earlier one of its set. The first of a set links to itself.
	parent := make([]int, len(txns))
	root := func(i int) int {
		for parent[i] != i {
			i = parent[i]
		}
		return i
	}

	lastUser := map[store.EntityID]int{}
	for i, t := range txns {
		parent[i] = i
		for _, id := range t.entities {
			if earlier, used := lastUser[id]; used {
				ours := root(i)
				theirs := root(earlier)
				parent[max(ours, theirs)] = min(ours, theirs)
			}
			lastUser[id] = i
		}
	}

	sets := make([][]*Txn, len(txns))
	for i, t := range txns {
		first := root(i)
		sets[first] = append(sets[first], t)
	}
	return slices.DeleteFunc(sets, func(set []*Txn) bool { return set == nil })
}

// union returns the distinct entities of the transactions. Do not modify the result.
func union(txns []*Txn) (entities []store.EntityID) {
	if len(txns) == 1 {
		return txns[0].entities
	}
	for _, t := range txns {
		entities = append(entities, t.entities...)
	}
	slices.SortFunc(entities, Compare)
	return slices.Compact(entities)
}
