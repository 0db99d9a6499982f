package membudget

import (
	"cmp"
	"slices"
	"sync/atomic"
)

// Cache counts the bytes of one cache, such as the states of one kind. It is safe for concurrent use.
type Cache struct {
	budget    *Budget
	consumer  Consumer
	evict     func() bool
	used      atomic.Int64
	evictions atomic.Uint64
}

// NewCache adds a cache. evict removes its least valuable entry and calls Add, or returns false if it can remove
// none. It runs on the goroutines that call Trim.
func (b *Budget) NewCache(consumer Consumer, evict func() bool) *Cache {
	c := &Cache{budget: b, consumer: consumer, evict: evict}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.caches = append(b.caches, c)
	return c
}

func (b *Budget) allCaches() []*Cache {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.caches
}

// Add counts bytes that have entered the cache, or left it if they are negative. It evicts nothing, so the
// caller may hold the cache's lock. Call Trim after the cache has grown.
func (c *Cache) Add(bytes int) {
	if bytes != 0 {
		c.used.Add(int64(bytes))
		c.budget.cached.Add(int64(bytes))
	}
}

// cacheShare returns the bytes that all caches together may use now.
func (b *Budget) cacheShare() int64 {
	left := b.part(targetShare)
	for i := range b.accounts {
		left -= b.accounts[i].Used()
	}
	return max(left, b.part(minCacheShare))
}

// Trim evicts until the caches fit into their share, or have nothing left to evict. The caller must hold no lock
// that a cache needs to evict.
//
// The largest cache goes first, so that a scan of one kind does not flush the small working set of another.
func (b *Budget) Trim() {
	for b.cached.Load() > b.cacheShare() && b.evictFromLargest() {
	}
}

// evictFromLargest evicts one entry from the largest cache that can, and reports success.
func (b *Budget) evictFromLargest() bool {
	var buffer [16]*Cache
	candidates := append(buffer[:0], b.allCaches()...)
	for len(candidates) > 0 {
		largest := slices.MaxFunc(candidates, func(x, y *Cache) int { return cmp.Compare(x.used.Load(), y.used.Load()) })
		if largest.evict() {
			largest.evictions.Add(1)
			return true
		}
		candidates = slices.DeleteFunc(candidates, func(c *Cache) bool { return c == largest })
	}
	return false
}

// Usage describes one consumer. Sizes are in bytes.
type Usage struct {
	Consumer Consumer
	Used     int64
	// Share is what the consumer may use now. The consumers with caches all have the same, and divide it.
	Share     int64
	Evictable bool
	Evictions uint64
}

// Usage returns the state of all consumers, always in the same order.
func (b *Budget) Usage() (all []Usage) {
	for i, s := range accountShares {
		a := &b.accounts[i]
		all = append(all, Usage{Consumer: s.consumer, Used: a.Used(), Share: a.share})
	}
	for _, consumer := range cacheConsumers {
		u := Usage{Consumer: consumer, Share: b.cacheShare(), Evictable: true}
		for _, c := range b.allCaches() {
			if c.consumer == consumer {
				u.Used += c.used.Load()
				u.Evictions += c.evictions.Load()
			}
		}
		all = append(all, u)
	}
	return all
}
