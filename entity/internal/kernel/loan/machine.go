package loan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

// machine decides in which order a batch borrows its entities. It is pure: batch.borrow sends its requests, and
// reports the answers. testdata/loans.txt has its transcripts.
//
// All batches ask in the order of lender, kind and key. That takes one request per lender, and cannot deadlock, even
// if their tables differ. If a lender reports an entity as busy (see stall), the batch releases all loans, and begins
// again with the busy entities. It waits for those until its deadline, so it begins again at most once for each.
//
// Invariant: a batch waits without limit only in order, and only while it holds nothing but busy entities. All
// loans of a batch that is out of order are slow, so in any cycle of waits, one ends with a stall.
type machine struct {
	// todo has the requests of the current try that are not granted yet, in the order in which to send them.
	todo []request
	// busy has the entities that lenders have refused in earlier tries.
	busy []store.EntityID
}

// request asks one lender for entities, in order.
type request struct {
	lender   string
	entities []store.EntityID
	terms
}

// terms say how a request waits, and how others wait for it.
type terms struct {
	// Unlimited means that the request waits until the batch's deadline, even if its entity stalls.
	Unlimited bool `msgpack:"u"`
	// Slow means that the loan may last long, so the time that others wait for it counts towards a stall.
	Slow bool `msgpack:"s"`
}

// place is an entity with the node that is to lend it.
type place struct {
	lender string
	entity store.EntityID
}

func comparePlaces(a, b place) int {
	return cmp.Or(strings.Compare(a.lender, b.lender), Compare(a.entity, b.entity))
}

// begin starts a try. The batch must hold no loans.
func (m *machine) begin(wanted []place) {
	slices.SortFunc(wanted, comparePlaces)
	m.todo = nil

	// The busy entities come first, which breaks the common order.
	outOfOrder := len(m.busy) > 0
	for _, p := range wanted {
		if slices.Contains(m.busy, p.entity) {
			m.want(p, terms{Unlimited: true, Slow: outOfOrder})
		}
	}
	for _, p := range wanted {
		if !slices.Contains(m.busy, p.entity) {
			m.want(p, terms{Slow: outOfOrder})
		}
	}
}

// want adds an entity to the last request, or to a new one if the lender or the terms differ.
func (m *machine) want(p place, t terms) {
	n := len(m.todo)
	continuesLast := n > 0 && m.todo[n-1].lender == p.lender && m.todo[n-1].terms == t
	if !continuesLast {
		m.todo = append(m.todo, request{lender: p.lender, terms: t})
	}
	last := &m.todo[len(m.todo)-1]
	last.entities = append(last.entities, p.entity)
}

// next returns the next request. ok is false once the batch has all entities.
func (m *machine) next() (r request, ok bool) {
	if len(m.todo) == 0 {
		return request{}, false
	}
	return m.todo[0], true
}

// granted reports that the lender has granted the request that next has returned.
func (m *machine) granted() { m.todo = m.todo[1:] }

// refused reports a busy entity. The batch must release all loans, keep only the transactions that need this
// entity, and begin again. If a lender fails instead, it begins again with another.
func (m *machine) refused(busy store.EntityID) { m.busy = append(m.busy, busy) }

const (
	// stallTick is how often a lender observes a waiting request.
	stallTick = 50 * time.Millisecond
	// stallTicks is the number of observations without progress after which the awaited entity is busy.
	stallTicks = 20
)

// stall decides when a lender stops waiting for an entity. It is pure. The zero value has observed nothing.
//
// Invariant: a queue of ordinary loans is no stall, however long. Each of them ends soon, or meets a stall itself,
// and splitting the batches behind it would only make the queue longer.
type stall struct {
	// entity is the one that the request was waiting for at the latest observation.
	entity store.EntityID
	// ticks counts the observations since the request has last made progress.
	ticks int
}

// observe reports whether the awaited entity is busy. briefLoan means that a loan holds it, and is not slow.
func (s *stall) observe(awaited store.EntityID, briefLoan bool) bool {
	progressing := briefLoan || awaited != s.entity
	if progressing {
		*s = stall{entity: awaited}
	}
	s.ticks++
	return s.ticks >= stallTicks
}

// Compare orders entities by kind and key.
func Compare(a, b store.EntityID) int {
	return cmp.Or(strings.Compare(a.Kind, b.Kind), strings.Compare(a.Key, b.Key))
}
