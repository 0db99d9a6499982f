package backend

import (
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// Creations counts how often this node has seen an entity begin to exist. All missing entities have the version 0, so only
// this count shows that one has been created and deleted between two reads. It is safe for concurrent use.
//
// Invariant: a creation is counted before this node commits the next write to that entity. Keys may share a count.
type Creations [4096]atomic.Uint32

// Add counts a creation.
func (c *Creations) Add(key string) { c.counter(key).Add(1) }

// Of returns a count that grows with each creation of the key.
func (c *Creations) Of(key string) uint64 { return uint64(c.counter(key).Load()) }

func (c *Creations) counter(key string) *atomic.Uint32 {
	return &c[xxhash.Sum64String(key)%uint64(len(c))]
}
