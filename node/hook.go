package node

import (
	"sync"
	"time"

	"github.com/meshnode/meshnode/router"
)

// ownershipHook is one hook, together with what it was told.
//
// Invariant: the hook has at most one goroutine, and has one as long as fn was not told of the
// latest table. That goroutine runs fn, except for the gains of a mover (see arriving). A partition
// enters has before fn is told of the gain, and leaves it when fn has returned from being told of
// the loss. It is in done while it is in has and fn has finished with its gain.
type ownershipHook struct {
	keyspace   *keyspace
	fn         func(OwnershipChange)
	hold       time.Duration // 0: it holds nothing up
	arriving   *arriving     // only for a mover, whose gate holds calls up instead of the view
	tablesOnly bool
	late       bool // the node was ready when the hook was registered

	mu      sync.Mutex
	running bool
	idle    chan struct{} // closed when running ends; nil: it never ran

	// Used only by the hook's goroutine:
	told   *router.Table // nil: nothing yet
	before *router.Table // the latest table for which it was told of all gains
	// witnessed is the latest table whose witnesses were told what the hook has.
	witnessed *router.Table

	// Guarded by routing.chain.mu. With tablesOnly, used only by the hook's goroutine:
	has, done bitset
}

// bitset is a set of partitions.
type bitset []uint64

func (b bitset) contains(p uint32) bool {
	return int(p>>6) < len(b) && b[p>>6]&(1<<(p&63)) != 0
}

func (b *bitset) add(p uint32) {
	for int(p>>6) >= len(*b) {
		*b = append(*b, 0)
	}
	(*b)[p>>6] |= 1 << (p & 63)
}

func (b bitset) remove(p uint32) {
	if b.contains(p) {
		b[p>>6] &^= 1 << (p & 63)
	}
}

// keep removes the partitions that are not in other.
func (b bitset) keep(other bitset) {
	for i := range b {
		if i < len(other) {
			b[i] &= other[i]
		} else {
			b[i] = 0
		}
	}
}

// poke makes the hook's goroutine tell fn what it does not know yet. The caller holds viewMu or is
// a hook's goroutine, so that shut knows when no more hooks will start.
func (h *ownershipHook) poke() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.running || h.keyspace.ctx.Err() != nil {
		return
	}
	h.running, h.idle = true, make(chan struct{})
	h.keyspace.hooksRun.Add(1)
	go func() {
		defer h.keyspace.hooksRun.Done()
		for h.next() {
		}
	}()
}

// next tells the hook of one change. It returns false when there is none.
func (h *ownershipHook) next() bool {
	if h.arriving.busy() {
		h.finish(h.arriving.take(h.keyspace.tableIn(h.keyspace.view.Load())))
	}
	h.mu.Lock()
	v := h.keyspace.view.Load() // under mu: a newer view is always followed by a poke
	table := h.keyspace.tableIn(v)
	gained, lost := h.pending(v)
	first := h.told == nil && table.Len() > 0
	knows := same(h.told, table) && len(gained) == 0 && len(lost) == 0
	if (knows || !v.joined) && h.arriving.busy() && h.keyspace.ctx.Err() == nil {
		h.mu.Unlock()
		h.arriving.wait(h.keyspace, v)
		return true
	}
	if v.joined && knows && v.waitsFor(h) {
		// Partitions came back before fn could be told of their loss. There is nothing to fetch.
		h.mu.Unlock()
		h.release(v)
		return true
	}
	if !v.joined || h.keyspace.ctx.Err() != nil || knows || h.told == nil && !first {
		h.running = false
		close(h.idle)
		h.mu.Unlock()
		return false
	}
	h.mu.Unlock()
	switch {
	case len(gained) == 0:
		h.lose(v, lost)
		h.before = table
		h.arriving.forgetSearch()
		h.release(v)
	case len(lost) > 0:
		h.lose(v, lost)
	default:
		h.gain(v, gained)
	}
	if !h.tablesOnly {
		h.keyspace.renewWitnesses(h, table)
	}
	return true
}

// pending compares v with what the hook knows. gained are the partitions that this node owns and
// the hook does not know of, lost is the reverse. Both are ascending, and empty if the node is not
// ready. A mover also gains what it owes, and does not lose what is still arriving.
func (h *ownershipHook) pending(v *view) (gained []uint32, lost router.Moves) {
	if !v.joined {
		return nil, nil
	}
	h.keyspace.chain.mu.Lock()
	defer h.keyspace.chain.mu.Unlock()
	table := h.keyspace.tableIn(v)
	for p := range table.Params().Partitions {
		switch owner, has := table.Owner(p), h.has.contains(p); {
		case !has && (owner == h.keyspace.cfg.Name || h.arriving.owes(p)):
			gained = append(gained, p)
		case owner != h.keyspace.cfg.Name && has && (h.arriving == nil || h.done.contains(p)):
			lost = append(lost, router.Move{Partition: p, From: h.keyspace.cfg.Name, To: owner})
		}
	}
	return gained, lost
}

// lose tells the hook of a new table, with the partitions lost by it.
func (h *ownershipHook) lose(v *view, lost router.Moves) {
	table := h.keyspace.tableIn(v)
	c, err := h.keyspace.changeOf(h.told, table)
	h.told = table
	if err == nil {
		c.Lost = lost
		h.tell(c)
	}
	h.keyspace.confirm(h.keyspace.ctx, h.keyspace.chain.lost(h, lost))
}

// gain tells the hook what was gained, once the former owners are known. It tells nothing if the
// table changes meanwhile.
func (h *ownershipHook) gain(v *view, gained []uint32) {
	table := h.keyspace.tableIn(v)
	gains, end := h.begin(v, gained)
	if end == searchDropped {
		return
	}
	c, err := h.keyspace.changeOf(h.told, table)
	c.Gained, h.told = gains, table
	if end == searchDone {
		h.before, h.late = table, false
	}
	switch {
	case err == nil && len(gains) > 0 && h.arriving != nil:
		h.arriving.fetch(h, c)
		return
	case err == nil && (len(gains) > 0 || c.Old != c.New):
		h.tell(c)
	}
	h.release(v)
	if !h.tablesOnly {
		h.finish(gained)
	}
}

// begin finds the former owners of gained, and returns the gains that the hook has from now on.
func (h *ownershipHook) begin(v *view, gained []uint32) (gains []Gain, end searchEnd) {
	switch {
	case h.tablesOnly:
		for _, p := range gained {
			gains = append(gains, Gain{Partition: p})
			h.has.add(p)
		}
		return gains, searchDone
	case h.arriving != nil:
		gained, end = h.arriving.resolve(h, v, gained)
	default:
		end = h.keyspace.resolveOwners(v, h.before, gained, newSearchTime(h.patience()), nil)
	}
	if end == searchDropped {
		return nil, end
	}
	defer h.keyspace.chain.pokeMover()
	return h.keyspace.chain.begin(h, gained), end
}

// finish records that fn is done with gained partitions, and tells the nodes that should know.
func (h *ownershipHook) finish(gained []uint32) {
	h.keyspace.confirm(h.keyspace.ctx, h.keyspace.chain.finish(h, h.told, gained))
}

// Bounds of the time for which former owners are asked.
const (
	defaultPatience = 2 * time.Second
	maxPatience     = 5 * time.Second
)

// patience returns how long the hook waits for former owners.
func (h *ownershipHook) patience() time.Duration {
	if h.hold <= 0 {
		return defaultPatience
	}
	return min(h.hold/2, maxPatience)
}

// release stops holding up, on behalf of this hook, the partitions of v.
func (h *ownershipHook) release(v *view) {
	for _, held := range v.held {
		held.release(h)
	}
}

// tell runs the hook. A hook that panics counts as told.
func (h *ownershipHook) tell(c OwnershipChange) {
	_ = h.keyspace.guarded("ownership hook", func() error { h.fn(c); return nil })
}

// same reports whether two tables are equal, nil being equal to nil alone. A service whose members
// become those of the mesh gets the mesh's table, which says the same as the one it had.
func same(a, b *router.Table) bool {
	return a == b || a != nil && b != nil && a.Fingerprint() == b.Fingerprint()
}
