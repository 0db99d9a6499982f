package router

import "sync"

// lazyOwners holds the base table from which a table created by WithLazy computes its owners.
//
// Invariant: the owners of from are computed. from becomes nil once the lazy table's own are.
type lazyOwners struct {
	mu   sync.Mutex
	from *Table
}

// WithLazy is like With, but computes the owners only when they are first needed. Use it if you
// create many tables and query few, as in a simulator of many nodes. The fingerprint and the
// members are available at once.
func (t *Table) WithLazy(members []Member) (*Table, error) {
	next, err := newTable(members, t.params)
	if err != nil {
		return nil, err
	}
	next.lazy = &lazyOwners{from: t.withoutPlan().nearestComputed()}
	return next, nil
}

// nearestComputed returns t if its owners are computed, and otherwise its latest ancestor whose
// owners are.
func (t *Table) nearestComputed() *Table {
	if t.placed.Load() != nil {
		return t
	}
	t.lazy.mu.Lock()
	defer t.lazy.mu.Unlock()
	if t.lazy.from == nil {
		return t
	}
	return t.lazy.from
}

// computeLazy computes the owners of a table created by WithLazy, at most once.
func (t *Table) computeLazy() *placement {
	t.lazy.mu.Lock()
	defer t.lazy.mu.Unlock()
	if p := t.placed.Load(); p != nil {
		return p
	}
	p := t.placeFrom(t.lazy.from)
	t.placed.Store(p)
	t.lazy.from = nil
	return p
}
