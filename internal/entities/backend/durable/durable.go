// Package durable is the backend of durable kinds. The store has the entities. This package caches their
// states and rows, turns effects into store transactions, and pipelines the transactions of each entity.
//
// Invariant: the cache may be stale at any time. Only the store's version check decides a call.
package durable

import (
	"container/list"
	"runtime/metrics"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/entities/backend"
	"github.com/meshnode/meshnode/internal/entities/mailbox"
	"github.com/meshnode/meshnode/internal/entities/rows"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/store"
)

// Backend implements backend.Backend.
//
// Invariant: an entity is in idle if and only if it is in entities and has no pins. An entity's lock is
// taken before mu.
type Backend struct {
	cfg       backend.Config
	store     *storeclient.Client
	retention time.Duration // of the results of calls with an idempotency key
	memory    memoryWatch
	rows      rows.Cache

	mu       sync.Mutex
	entities map[string]*entity
	idle     list.List // of *entity, least recently used first
}

// New returns the backend of a kind.
func New(cfg backend.Config, s *storeclient.Client, retention time.Duration) *Backend {
	return &Backend{cfg: cfg, store: s, retention: retention, entities: map[string]*entity{}}
}

func (b *Backend) Now() time.Time  { return b.store.Now() }
func (b *Backend) Wall() time.Time { return b.store.Wall() }

func (b *Backend) idOf(key string) store.EntityID { return store.EntityID{Kind: b.cfg.Kind, Key: key} }

func (b *Backend) Open(c *backend.Call) (backend.Entity, error) {
	e := b.pin(c.Key)
	if e == nil {
		return nil, backend.ErrTooManyEntities
	}
	if e.uncommitted() > b.cfg.MaxQueued {
		e.Close(c)
		return nil, mailbox.ErrFull
	}
	return e, nil
}

// pin returns an entity, and keeps it in memory until unpin. It returns nil if there is no room.
func (b *Backend) pin(key string) *entity {
	b.mu.Lock()
	defer b.mu.Unlock()
	e := b.entities[key]
	switch {
	case e == nil && len(b.entities) >= b.cfg.MaxEntities && !b.evictLocked(0):
		return nil
	case e == nil:
		e = &entity{backend: b, key: strings.Clone(key)}
		b.entities[e.key] = e
		b.cfg.Stats.Active.Add(1)
		b.cfg.Stats.Created.Add(1)
	case e.pins == 0:
		b.idle.Remove(e.element)
	}
	e.pins++
	return e
}

// unpin releases a pin. Only an entity that exists in the store stays cached without one.
func (b *Backend) unpin(e *entity, exists bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e.pins--; e.pins == 0 && exists {
		e.element, e.idleSince = b.idle.PushBack(e), time.Now()
	} else if e.pins == 0 {
		delete(b.entities, e.key)
		b.cfg.Stats.Active.Add(-1)
	}
}

// peek returns an entity without pinning it, or nil if it is not in memory.
func (b *Backend) peek(key string) *entity {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.entities[key]
}

// Evict also evicts half of the entities if the process nears its memory limit.
func (b *Backend) Evict() {
	evict := func(idle time.Duration) bool { // one at a time, so that calls do not wait for the lock
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.evictLocked(idle)
	}
	for evict(b.cfg.Idle) {
	}
	if b.memory.underPressure() {
		for n := b.cfg.Stats.Active.Load(); n > 0 && evict(0); n -= 2 {
		}
	}
}

// evictLocked evicts the least recently used entity if it has been idle that long, and reports success.
func (b *Backend) evictLocked(idle time.Duration) bool {
	oldest := b.idle.Front()
	if oldest == nil || time.Since(oldest.Value.(*entity).idleSince) < idle {
		return false
	}
	delete(b.entities, b.idle.Remove(oldest).(*entity).key)
	b.cfg.Stats.Active.Add(-1)
	b.cfg.Stats.Evicted.Add(1)
	return true
}

// memoryThreshold is the fraction of GOMEMLIMIT at which the live heap triggers eviction.
const memoryThreshold = 0.8

// memoryWatch notices when the process nears its memory limit (GOMEMLIMIT).
type memoryWatch struct {
	next uint64 // the first GC cycle that reflects the last eviction
}

// underPressure reports whether the live heap has reached memoryThreshold. After it has returned
// true, it returns false for two GC cycles.
func (w *memoryWatch) underPressure() bool {
	s := []metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(s)
	cycles, live, limit := s[0].Value.Uint64(), s[1].Value.Uint64(), s[2].Value.Uint64()
	if cycles < w.next || float64(live) < memoryThreshold*float64(limit) {
		return false
	}
	w.next = cycles + 2 // a cycle may already be in progress
	return true
}
