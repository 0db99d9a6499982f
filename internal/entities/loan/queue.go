package loan

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/store"
)

// The limits of a batch. An entity counts once for each of its transactions.
const maxBatch, maxBatchEntities = 256, 1024

// queue groups the transactions of one node into batches. A transaction starts at once, alone, unless a running
// batch has one of its entities. Those that have waited for the same batch and overlap form the next. So a hot key costs
// one loan and one commit for many transactions, whichever keys were called. It is pure. It provides no mutual
// exclusion: overlapping batches wait in the mailboxes.
//
// Invariant: a batch that has started gets no more transactions.
type queue struct {
	claims map[store.EntityID][]*queuedBatch
}

// queuedBatch is a running batch, as the queue sees it.
type queuedBatch struct {
	txns, waiting []*Txn
	claimed       []store.EntityID // a transaction with one of these may wait for it
	previous      time.Duration    // how long its predecessor took
}

// blocker returns the batch that t would wait for, or nil. It is the largest, so that small ones die out.
func (q *queue) blocker(t *Txn) (largest *queuedBatch) {
	for _, id := range t.entities {
		for _, b := range q.claims[id] {
			if largest == nil || len(b.txns)+len(b.waiting) > len(largest.txns)+len(largest.waiting) {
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

// finish ends a batch that has taken so long, and has not run some transactions. It returns the batches to start, and
// sheds the transactions that would miss their deadlines in them. A single slow batch sheds none.
func (q *queue) finish(b *queuedBatch, unrun []*Txn, took time.Duration, now time.Time) (started []*queuedBatch, shed []*Txn) {
	q.claim(b, nil)
	var next []*Txn
	for _, t := range slices.Concat(unrun, b.waiting) {
		if t.deadline.Sub(now) < min(took, b.previous)*3/2 {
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
	b.txns, b.waiting = kept, nil
	q.claim(b, claimed)
	var free []*Txn
	for _, t := range others {
		if slices.ContainsFunc(t.entities, func(id store.EntityID) bool { return slices.Contains(q.claims[id], b) }) {
			b.waiting = append(b.waiting, t)
		} else {
			free = append(free, t)
		}
	}
	return q.form(free, 0)
}

// form makes a batch of each set of overlapping transactions. Those that do not fit wait for it.
func (q *queue) form(txns []*Txn, previous time.Duration) (started []*queuedBatch) {
	for _, set := range overlapping(txns) {
		n, limit, entities := 0, maxBatch, 0
		for _, t := range set {
			// One transaction can make its whole batch fail, so those that have failed get smaller and smaller ones.
			limit, entities = min(limit, maxBatch>>(2*t.rollbacks)), entities+len(t.entities)
			if n > 0 && (n >= limit || entities > maxBatchEntities) {
				break
			}
			n++
		}
		b := &queuedBatch{txns: set[:n], waiting: set[n:], previous: previous}
		q.claim(b, union(b.txns))
		started = append(started, b)
	}
	return started
}

// claim replaces b.claimed.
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
	parent, user := make([]int, len(txns)), map[store.EntityID]int{}
	root := func(i int) int {
		for parent[i] != i {
			i = parent[i]
		}
		return i
	}
	for i, t := range txns {
		parent[i] = i
		for _, id := range t.entities {
			if j, used := user[id]; used {
				a, b := root(i), root(j)
				parent[max(a, b)] = min(a, b)
			}
			user[id] = i
		}
	}
	sets := make([][]*Txn, len(txns))
	for i, t := range txns {
		sets[root(i)] = append(sets[root(i)], t)
	}
	return slices.DeleteFunc(sets, func(set []*Txn) bool { return set == nil })
}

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
