package loan

import (
	"slices"

	"github.com/meshnode/meshnode/store"
)

// The limits of a batch. An entity counts once for each of its transactions.
const maxBatch, maxBatchEntities = 256, 1024

// queue groups the transactions of one node into batches. A transaction starts at once, alone, unless a running
// batch has one of its entities. Those that have waited for the same batch form the next. So a hot key costs
// one loan and one commit for many transactions, whichever keys were called. It is pure, and excludes nothing:
// overlapping batches just wait in the mailboxes.
//
// Invariant: a batch that has started gets no more transactions.
type queue struct {
	claims map[store.EntityID]*group // the largest running batch with the entity
}

// group is a batch as the queue sees it.
type group struct {
	txns, waiting []*Txn
	claimed       []store.EntityID
}

// blocker returns the batch that t would wait for, or nil. It is the largest, so that small ones die out.
func (q *queue) blocker(t *Txn) (largest *group) {
	for _, id := range t.entities {
		if g := q.claims[id]; g != nil && (largest == nil || len(g.txns) > len(largest.txns)) {
			largest = g
		}
	}
	return largest
}

// add returns the batch to start, or nil if t waits.
func (q *queue) add(t *Txn) *group {
	if g := q.blocker(t); g != nil {
		g.waiting = append(g.waiting, t)
		return nil
	}
	return q.form([]*Txn{t})
}

// form makes a batch of the first candidates, for which the others wait. It returns nil if there are none.
func (q *queue) form(candidates []*Txn) *group {
	n, limit, entities := 0, maxBatch, 0
	for _, t := range candidates {
		// One transaction can make its whole batch fail, so those that have failed get smaller and smaller ones.
		limit, entities = min(limit, maxBatch>>(2*t.rollbacks)), entities+len(t.entities)
		if n > 0 && (n >= limit || entities > maxBatchEntities) {
			break
		}
		n++
	}
	if n == 0 {
		return nil
	}
	g := &group{txns: slices.Clone(candidates[:n]), waiting: candidates[n:]}
	q.claim(g, union(g.txns))
	return g
}

// claim replaces the entities for which transactions wait for g.
func (q *queue) claim(g *group, entities []store.EntityID) {
	for _, id := range g.claimed {
		if q.claims[id] == g {
			delete(q.claims, id)
		}
	}
	g.claimed = entities
	for _, id := range entities {
		if other := q.claims[id]; other == nil || len(other.txns) <= len(g.txns) {
			q.claims[id] = g
		}
	}
}

// finish returns the batch that follows g, or nil.
func (q *queue) finish(g *group) *group {
	q.claim(g, nil)
	return q.form(g.waiting)
}

// narrow reduces a slow batch to the transactions kept and the entities claimed. It queues the evicted and the
// waiting ones anew, and returns the batches to start.
func (q *queue) narrow(g *group, kept, evicted []*Txn, claimed []store.EntityID) (started []*group) {
	evicted = slices.Concat(evicted, g.waiting)
	g.txns, g.waiting = kept, nil
	q.claim(g, claimed)
	for _, t := range evicted {
		if next := q.add(t); next != nil {
			started = append(started, next)
		}
	}
	return started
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
