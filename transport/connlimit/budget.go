package connlimit

import (
	"slices"
	"sync"
)

// Pool is a set of inbound connections that shares a Budget. It must be safe for concurrent use.
type Pool interface {
	// Len returns the number of open connections.
	Len() int
	// EvictIdle closes one idle connection, and reports whether there was any.
	EvictIdle() bool
}

// Budget keeps the inbound connections of all of a node's listeners below the process's limit on open
// files. The remaining file descriptors are for outbound connections, the app and the disk. A nil
// Budget has no limit.
type Budget struct {
	limit int

	mu    sync.Mutex
	pools []Pool // replaced, never modified
}

// minReserve is the number of file descriptors that a budget tries to leave free.
const minReserve = 64

// NewBudget returns a budget of five eighths of the given limit on open files. A low limit reduces it
// to leave minReserve free, but not below a quarter of the limit.
func NewBudget(files int) *Budget {
	return &Budget{limit: max(min(files/8*5, files-minReserve), files/4)}
}

// Limit returns the number of inbound connections above which idle ones are evicted.
func (b *Budget) Limit() int { return b.limit }

func (b *Budget) Add(pools ...Pool) {
	if b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.pools = slices.Concat(b.pools, pools)
	}
}

// Enforce evicts idle connections of the largest pool if the budget is exceeded, so a flood of one
// listener does not affect the others. Call it after each accept, without holding a pool's lock.
func (b *Budget) Enforce() {
	if b == nil {
		return
	}
	b.mu.Lock()
	pools := b.pools
	b.mu.Unlock()
	for range 2 { // one for the new connection, and one to reduce an earlier excess
		total := 0
		for _, p := range pools {
			total += p.Len()
		}
		if total <= b.limit {
			return
		}
		b.evictOne(pools)
	}
}

// evictOne evicts a connection of the largest pool that has an idle one. It spares pools within a
// sixteenth of the limit, so that busy clients cannot displace handshakes and gossip.
func (b *Budget) evictOne(pools []Pool) {
	for _, p := range slices.SortedFunc(slices.Values(pools), func(x, y Pool) int { return y.Len() - x.Len() }) {
		if p.Len() > b.limit/16 && p.EvictIdle() {
			return
		}
	}
}

func (l *Limiter) EvictIdle() bool {
	l.mu.Lock()
	var victim *Entry
	if l.total > 0 && !l.closed {
		victim = l.victimLocked()
	}
	if victim == nil || victim.used() {
		l.mu.Unlock()
		return false
	}
	victim.evicted = &evictionError{what: l.what, from: victim.group.from, count: victim.group.list.Len(), total: l.total}
	l.removeLocked(victim)
	l.mu.Unlock()
	abort(victim.nc)
	return true
}
