package node

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/router"
)

// arriving is what the hook of a mover has been told to fetch and has not confirmed yet. That hook
// goes on with later tables meanwhile. A partition can wait for a call at its former owner, and
// that call can wait for another partition, which a later table moves to or from this node.
//
// Invariant: a partition is in one batch as long as the hook has it and is not done with it. The
// hook is not told of its loss before that. Only the hook's goroutine uses the fields before owed.
type arriving struct {
	gate     *gate
	batches  []*gainBatch
	returned chan struct{} // gets a value when the mover has returned from a batch
	search   *searchTime   // of the search that runs or has paused
	searchBy *router.Table // its table; nil: there is no such search

	// owed has the records of gains that another hook was told of first. The chain now leads here,
	// so the mover fetches them even if the table has changed. It is guarded by chain.mu.
	owed map[uint32]record
}

func newArriving(g *gate) *arriving {
	return &arriving{gate: g, returned: make(chan struct{}, 1), owed: make(map[uint32]record)}
}

// owes reports whether a partition is in owed. A nil arriving owes nothing.
func (a *arriving) owes(p uint32) bool {
	if a == nil {
		return false
	}
	_, ok := a.owed[p]
	return ok
}

// gainBatch is what is left of the gains of one change.
type gainBatch struct {
	table      *router.Table // by which they all stay here; nil if there is none
	partitions []uint32
	returned   chan struct{} // closed when the mover has opened them all
}

// fetch tells the mover of gains, and does not wait for their state.
func (a *arriving) fetch(h *ownershipHook, c OwnershipChange) {
	b := &gainBatch{table: c.New, returned: make(chan struct{})}
	for _, g := range c.Gained {
		b.partitions = append(b.partitions, g.Partition)
		if c.New.Owner(g.Partition) != h.keyspace.cfg.Name { // it was owed
			b.table = nil
		}
	}
	a.batches = append(a.batches, b)
	h.keyspace.hooksRun.Go(func() { // the running hook keeps the count above zero
		h.tell(c)
		close(b.returned)
		select {
		case a.returned <- struct{}{}:
		default:
		}
	})
}

// busy reports whether state is on its way. A nil arriving is never busy.
func (a *arriving) busy() bool { return a != nil && len(a.batches) > 0 }

// here returns a function that reports whether a partition of b is ready to be confirmed. While b's
// table is the latest one, none has to move on, so the batch is confirmed as a whole.
func (a *arriving) here(b *gainBatch, latest *router.Table) func(uint32) bool {
	select {
	case <-b.returned:
		return func(uint32) bool { return true }
	default:
	}
	if same(b.table, latest) {
		return func(uint32) bool { return false }
	}
	return a.gate.isOpen
}

// ready reports whether take would return something.
func (a *arriving) ready(latest *router.Table) bool {
	return slices.ContainsFunc(a.batches, func(b *gainBatch) bool { return slices.ContainsFunc(b.partitions, a.here(b, latest)) })
}

// take removes the partitions that are ready to be confirmed, and returns them.
func (a *arriving) take(latest *router.Table) (arrived []uint32) {
	a.batches = slices.DeleteFunc(a.batches, func(b *gainBatch) bool {
		here := a.here(b, latest)
		b.partitions = slices.DeleteFunc(b.partitions, func(p uint32) bool {
			if !here(p) {
				return false
			}
			arrived = append(arrived, p)
			return true
		})
		return len(b.partitions) == 0
	})
	return arrived
}

// wait returns when take may have something, v is out of date, or the node ends.
func (a *arriving) wait(k *keyspace, v *view) {
	var again <-chan time.Time
	if slices.ContainsFunc(a.batches, func(b *gainBatch) bool { return !same(b.table, k.tableIn(v)) }) {
		again = time.After(minClaimPause)
	}
	select {
	case <-a.returned:
	case <-again:
	case <-v.changed:
	case <-k.ctx.Done():
	}
}

// resolve searches for the former owners of gained, and returns the partitions to begin with. A
// search that is stuck pauses if there are any, or if others have arrived. The next one by the same
// table has the rest of its time.
//
// Other hooks of the service wait for the whole search, and a record says the same for all hooks.
// So a mover that has them beside it begins early only with what it owes. That must not wait: the
// search of another node may wait for it, while this search waits for that node.
func (a *arriving) resolve(h *ownershipHook, v *view, gained []uint32) ([]uint32, searchEnd) {
	table := h.keyspace.tableIn(v)
	if !same(a.searchBy, table) {
		a.search, a.searchBy = newSearchTime(h.patience()), table
	}
	shared := h.keyspace.chain.shared()
	end := h.keyspace.resolveOwners(v, h.before, gained, a.search, func(open int) bool {
		return open < len(gained) && !shared || a.ready(table) || len(h.keyspace.chain.owedOf(gained)) > 0
	})
	switch {
	case end != searchPaused:
		a.forgetSearch()
	case shared:
		if gained = h.keyspace.chain.owedOf(gained); len(gained) == 0 {
			return nil, searchDropped
		}
	}
	return gained, end
}

// forgetSearch resets the deadline for the next search. It does nothing if a is nil.
func (a *arriving) forgetSearch() {
	if a != nil {
		a.searchBy = nil
	}
}
