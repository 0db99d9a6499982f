package simhook

import (
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/router"
)

// Tables caches ownership tables for all nodes of a simulation. A table is a pure function of the
// members and the parameters, so sharing saves time and memory but changes nothing else.
//
// Invariant: tables holds the latest keepTables tables by fingerprint. moves holds the latest
// keepMoves differences by the fingerprints of both tables.
type Tables struct {
	later atomic.Bool

	mu     sync.Mutex
	tables map[router.Fingerprint]*router.Table
	order  []router.Fingerprint
	moves  map[change]router.Moves
	recent []change

	made, asked int
}

type change struct{ from, to router.Fingerprint }

const (
	keepTables = 1024
	keepMoves  = 1024
)

// NewTables returns an empty set of shared tables.
func NewTables() *Tables {
	return &Tables{tables: map[router.Fingerprint]*router.Table{}, moves: map[change]router.Moves{}}
}

// Later makes new tables compute their owners lazily, and makes Hooks.Accounts false. Use it for
// large clusters, in which each node sees a different member set during a join.
func (t *Tables) Later() { t.later.Store(true) }

// With returns the same table as old.With(members).
func (t *Tables) With(old *router.Table, members []router.Member) (*router.Table, error) {
	fp, err := router.FingerprintOf(members, old.Params())
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asked++
	if table := t.tables[fp]; table != nil {
		return table, nil
	}
	make := old.With
	if t.later.Load() {
		make = old.WithLazy
	}
	table, err := make(members)
	if err != nil {
		return nil, err
	}
	t.made++
	t.tables[fp] = table
	if t.order = append(t.order, fp); len(t.order) > keepTables {
		delete(t.tables, t.order[0])
		t.order = t.order[1:]
	}
	return table, nil
}

// Diff returns the same moves as next.Diff(old). The moves are shared, so the caller must not
// change them.
func (t *Tables) Diff(old, next *router.Table) (router.Moves, error) {
	key := change{old.Fingerprint(), next.Fingerprint()}
	t.mu.Lock()
	defer t.mu.Unlock()
	if moves, ok := t.moves[key]; ok {
		return moves, nil
	}
	moves, err := next.Diff(old)
	if err != nil {
		return nil, err
	}
	t.moves[key] = moves
	if t.recent = append(t.recent, key); len(t.recent) > keepMoves {
		delete(t.moves, t.recent[0])
		t.recent = t.recent[1:]
	}
	return moves, nil
}

// Counts returns how many tables were requested, and how many of these had to be created.
func (t *Tables) Counts() (asked, made int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.asked, t.made
}
