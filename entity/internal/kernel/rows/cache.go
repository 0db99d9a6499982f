package rows

import (
	"bytes"
	"container/list"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/membudget"
)

const (
	// maxCacheBytes limits a Cache even if the budget has room. Above it, the least recently used entities are evicted.
	maxCacheBytes = 64 << 20
	// maxCachedEntityBytes limits the rows of one entity. Above it, the cache forgets all of them.
	maxCachedEntityBytes = 16 << 20
	// entityOverheadBytes is about the memory of a cached entity without its key and its rows.
	entityOverheadBytes = 400
)

// Cache holds committed rows of the entities of one kind. It also remembers where there are none. It is
// safe for concurrent use.
//
// Invariant: an entity's layer is true for its version, outside discarded ranges. Versions never repeat, so
// nothing needs to be invalidated.
type Cache struct {
	budget *membudget.Budget
	memory *membudget.Cache

	mu sync.Mutex
	// entities has the elements of recent, by the key of their entity.
	entities map[string]*list.Element
	// recent is a list of *cached, with the most recently used first.
	recent list.List
	// size is the sum of counted over all entities.
	size int
	// now is the time of the latest EvictIdle, which spares each read a look at the clock.
	now time.Time
}

// cached is what a Cache knows about one entity.
type cached struct {
	key     string
	version store.Version
	layer   Layer
	used    time.Time
	// counted is the entity's size in bytes, as of the latest limitLocked.
	counted int
}

// NewCache returns an empty cache, which is part of a node's budget.
func NewCache(budget *membudget.Budget) *Cache {
	c := &Cache{budget: budget, entities: map[string]*list.Element{}, now: time.Now()}
	c.memory = budget.NewCache(membudget.Rows, func() bool { return c.evictOne(0) })
	return c
}

// Read returns the beginning of q, and the version at which that holds. ok is false on a miss.
func (c *Cache) Read(key string, q store.RowQuery) (page Page, version store.Version, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.useLocked(key)
	if e == nil {
		return Page{}, 0, false
	}
	page, ok = e.layer.known(q)
	return page, e.version, ok
}

// Fill adds a page that the store has returned at a version.
func (c *Cache) Fill(key string, version store.Version, q store.RowQuery, page Page) {
	descending := slices.Clone(page.Rows)
	if !q.Reverse {
		slices.Reverse(descending)
	}
	rest := page.covered(q)

	defer c.budget.Trim() // This runs after the unlock.
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.useLocked(key)
	switch {
	case e == nil:
		e = &cached{key: strings.Clone(key), version: version, used: c.now}
		c.entities[e.key] = c.recent.PushFront(e)
	case e.version < version:
		e.version = version
		e.layer = Layer{}
	case e.version > version:
		return
	}

	// The span of each row reaches up to the next row, which records that there are none between them.
	e.layer.forget(rest)
	for _, row := range descending {
		e.layer.insert(span{
			Range: store.Range{From: row.Key, To: rest.To},
			value: bytes.Clone(row.Value), // The original may keep a much larger buffer alive.
		})
		rest.To = row.Key
	}
	e.layer.insert(span{Range: rest}) // No row precedes the lowest one.
	c.limitLocked(e)
}

// Advance applies the writes of a commit between two versions.
func (c *Cache) Advance(key string, from, to store.Version, w Writes) {
	defer c.budget.Trim() // This runs after the unlock.
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.useLocked(key)
	if e == nil || e.version != from {
		return
	}

	e.version = to
	e.layer.Write(w.Rows...)
	for _, keys := range w.Discard {
		e.layer.forget(keys)
	}
	c.limitLocked(e)
}

// Forget drops the rows of an entity.
func (c *Cache) Forget(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if element := c.entities[key]; element != nil {
		c.removeLocked(element)
	}
}

// EvictIdle drops the rows of the entities that have been unused for the given time. Call it regularly: each use is
// dated to the previous call, so rows can be dropped early by that interval.
func (c *Cache) EvictIdle(idle time.Duration) {
	c.mu.Lock()
	c.now = time.Now()
	c.mu.Unlock()
	for c.evictOne(idle) {
	}
}

// useLocked returns an entity or nil, and marks it as the most recently used.
func (c *Cache) useLocked(key string) *cached {
	element := c.entities[key]
	if element == nil {
		return nil
	}
	c.recent.MoveToFront(element)
	e := element.Value.(*cached)
	e.used = c.now
	return e
}

// limitLocked counts the new size of e, and evicts what exceeds the limits.
func (c *Cache) limitLocked(e *cached) {
	if e.layer.size > maxCachedEntityBytes {
		e.layer = Layer{}
	}
	size := entityOverheadBytes + len(e.key) + e.layer.size
	c.size += size - e.counted
	c.memory.Add(size - e.counted)
	e.counted = size

	for c.size > maxCacheBytes {
		c.removeLocked(c.recent.Back())
	}
}

// evictOne removes the least recently used entity if it has been idle that long, and reports success.
func (c *Cache) evictOne(idle time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	oldest := c.recent.Back()
	if oldest == nil || c.now.Sub(oldest.Value.(*cached).used) < idle {
		return false
	}
	c.removeLocked(oldest)
	return true
}

func (c *Cache) removeLocked(element *list.Element) {
	e := c.recent.Remove(element).(*cached)
	delete(c.entities, e.key)
	c.size -= e.counted
	c.memory.Add(-e.counted)
}
