package rows

import (
	"bytes"
	"container/list"
	"slices"
	"strings"
	"sync"

	"github.com/meshnode/meshnode/store"
)

// The limits of a Cache in bytes: for all entities, and for one.
const maxCache, maxCachedEntity = 64 << 20, 16 << 20

// Cache holds committed rows of the entities of one kind. It also remembers where there are none. The zero value
// is empty. It is safe for concurrent use.
//
// Invariant: an entity's layer is true for its version, outside discarded ranges. Versions never repeat, so
// nothing needs to be invalidated.
type Cache struct {
	mu       sync.Mutex
	entities map[string]*list.Element
	recent   list.List // of *cached, most recently used first
	size     int
}

type cached struct {
	key     string
	version store.Version
	layer   Layer
	counted int // its share of Cache.size
}

// Read returns the beginning of q, and the version at which that holds. ok is false on a miss.
func (c *Cache) Read(key string, q store.RowQuery) (page Page, version store.Version, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.useLocked(key); e != nil {
		page, ok = e.layer.known(q)
		version = e.version
	}
	return page, version, ok
}

// Fill adds a page that the store has returned at a version.
func (c *Cache) Fill(key string, version store.Version, q store.RowQuery, page Page) {
	found, rest := slices.Clone(page.Rows), page.covered(q)
	if !q.Reverse {
		slices.Reverse(found)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.useLocked(key)
	switch {
	case e == nil:
		if c.entities == nil {
			c.entities = map[string]*list.Element{}
		}
		e = &cached{key: strings.Clone(key), version: version}
		c.entities[e.key] = c.recent.PushFront(e)
	case e.version < version:
		e.version, e.layer = version, Layer{}
	case e.version > version:
		return
	}
	e.layer.forget(rest)
	for _, row := range found { // from the highest key. A value may be part of a larger buffer.
		e.layer.insert(span{store.Range{From: row.Key, To: rest.To}, bytes.Clone(row.Value)})
		rest.To = row.Key
	}
	e.layer.insert(span{Range: rest})
	c.limitLocked(e)
}

// Advance applies the writes of a commit between two versions.
func (c *Cache) Advance(key string, from, to store.Version, w Writes) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.useLocked(key); e != nil && e.version == from {
		e.version = to
		e.layer.Write(w.Rows...)
		for _, keys := range w.Discard {
			e.layer.forget(keys)
		}
		c.limitLocked(e)
	}
}

func (c *Cache) useLocked(key string) *cached {
	element := c.entities[key]
	if element == nil {
		return nil
	}
	c.recent.MoveToFront(element)
	return element.Value.(*cached)
}

// limitLocked counts the new size of e, and evicts what exceeds the limits.
func (c *Cache) limitLocked(e *cached) {
	if e.layer.size > maxCachedEntity {
		e.layer = Layer{}
	}
	const entityOverhead = 400
	size := entityOverhead + len(e.key) + e.layer.size
	for c.size, e.counted = c.size+size-e.counted, size; c.size > maxCache; {
		oldest := c.recent.Remove(c.recent.Back()).(*cached)
		delete(c.entities, oldest.key)
		c.size -= oldest.counted
	}
}
