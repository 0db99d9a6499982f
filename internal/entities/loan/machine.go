package loan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/store"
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
	todo []request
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
	Unlimited bool `msgpack:"u"` // a stall does not end its wait
	Slow      bool `msgpack:"s"` // waiting for this loan counts towards a stall
}

// place is an entity with the node that is to lend it.
type place struct {
	lender string
	entity store.EntityID
}

// begin starts a try. The batch must hold nothing.
func (m *machine) begin(wanted []place) {
	slices.SortFunc(wanted, func(a, b place) int { return cmp.Or(strings.Compare(a.lender, b.lender), Compare(a.entity, b.entity)) })
	m.todo = nil
	for _, busy := range [...]bool{true, false} {
		for _, p := range wanted {
			if slices.Contains(m.busy, p.entity) == busy {
				m.want(p, terms{Unlimited: busy, Slow: len(m.busy) > 0})
			}
		}
	}
}

func (m *machine) want(p place, t terms) {
	if n := len(m.todo); n == 0 || m.todo[n-1].lender != p.lender || m.todo[n-1].terms != t {
		m.todo = append(m.todo, request{lender: p.lender, terms: t})
	}
	last := &m.todo[len(m.todo)-1]
	last.entities = append(last.entities, p.entity)
}

// next returns the next request. ok is false once the batch has all entities.
func (m *machine) next() (r request, ok bool) {
	if len(m.todo) == 0 {
		return r, false
	}
	return m.todo[0], true
}

func (m *machine) granted() { m.todo = m.todo[1:] }

// refused reports a busy entity. The batch must release all loans, keep only the transactions that need this
// entity, and begin again. If a lender fails instead, it begins again with another.
func (m *machine) refused(busy store.EntityID) { m.busy = append(m.busy, busy) }

// A lender observes a waiting request every stallTick. Its entity is busy after stallTicks in a row.
const stallTick, stallTicks = 50 * time.Millisecond, 20

// stall decides when a lender stops waiting for an entity. It is pure. The zero value has observed nothing.
//
// Invariant: a queue of ordinary loans is no stall, however long. Each of them ends soon, or meets a stall itself,
// and splitting the batches behind it would only make the queue longer.
type stall struct {
	entity store.EntityID
	ticks  int
}

// observe reports whether the awaited entity is busy. briefLoan means that a loan holds it, and is not slow.
func (s *stall) observe(awaited store.EntityID, briefLoan bool) bool {
	if briefLoan || awaited != s.entity {
		*s = stall{entity: awaited}
	}
	s.ticks++
	return s.ticks >= stallTicks
}

// Compare orders entities by kind and key.
func Compare(a, b store.EntityID) int {
	return cmp.Or(strings.Compare(a.Kind, b.Kind), strings.Compare(a.Key, b.Key))
}
