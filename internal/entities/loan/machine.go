package loan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/store"
)

const (
	// patience is how long a batch at first waits for some entities while it holds others.
	patience = 500 * time.Millisecond
	// shortWait replaces patience for a batch that has borrowed out of order. It is also the least wait.
	shortWait = 100 * time.Millisecond
	// untilDeadline is the wait of a batch that holds nothing, and wants one entity.
	untilDeadline time.Duration = -1
	// triesPerRound is one try in order, and those that begin with a slow entity.
	triesPerRound = 3
)

// machine decides in which order a batch borrows its entities, and how long it waits. It is pure: batch.borrow
// sends its requests, and reports the answers. testdata/loans.txt has its transcripts.
//
// All batches ask in the order of lender, kind and key. That takes one request per lender, and cannot deadlock, even
// if their tables differ. If an entity is slow, the batch returns all others, waits for that one, and then
// briefly for the rest. If that keeps failing, it starts over with twice the patience, so it does not starve.
//
// Invariant: while a batch holds a loan, each of its waits is bounded; by shortWait unless it is in order.
type machine struct {
	todo     []request
	setbacks int
	slow     store.EntityID // the cause of the latest setback
	until    time.Time      // when the patience of this try ends
	holding  bool
}

// request asks one lender for entities, in order.
type request struct {
	lender   string
	entities []store.EntityID
}

// place is an entity with the node that is to lend it.
type place struct {
	lender string
	entity store.EntityID
}

func (m *machine) inOrder() bool { return m.setbacks%triesPerRound == 0 }

// begin starts a try. The batch must hold nothing.
func (m *machine) begin(wanted []place, now time.Time) {
	slices.SortFunc(wanted, func(a, b place) int { return cmp.Or(strings.Compare(a.lender, b.lender), Compare(a.entity, b.entity)) })
	var first, rest []request
	for _, p := range wanted {
		if last := len(rest) - 1; p.entity == m.slow && !m.inOrder() {
			first = []request{{p.lender, []store.EntityID{p.entity}}}
		} else if last >= 0 && rest[last].lender == p.lender {
			rest[last].entities = append(rest[last].entities, p.entity)
		} else {
			rest = append(rest, request{p.lender, []store.EntityID{p.entity}})
		}
	}
	m.todo, m.holding, m.until = slices.Insert(rest, 0, first...), false, now.Add(patience<<min(m.setbacks/triesPerRound, 16))
}

// next returns the next request, and how long its lender may wait. ok is false once the batch has all entities.
func (m *machine) next(now time.Time) (r request, wait time.Duration, ok bool) {
	switch {
	case len(m.todo) == 0:
		return r, 0, false
	case m.inOrder():
		return m.todo[0], max(m.until.Sub(now), shortWait), true
	case m.holding:
		return m.todo[0], shortWait, true
	}
	return m.todo[0], untilDeadline, true
}

func (m *machine) granted() { m.todo, m.holding = m.todo[1:], true }

// busy reports that the lender's wait has ended at an entity. The batch must return all loans, keep only the
// transactions that need this entity, and begin again. If a lender fails instead, it begins again with another.
func (m *machine) busy(entity store.EntityID) { m.setbacks, m.slow = m.setbacks+1, entity }

// Compare orders entities by kind and key.
func Compare(a, b store.EntityID) int {
	return cmp.Or(strings.Compare(a.Kind, b.Kind), strings.Compare(a.Key, b.Key))
}
