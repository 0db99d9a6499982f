// Package durable is the backend of durable kinds. The store has the entities. This package caches their
// states and rows, turns effects into store transactions, and pipelines the transactions of each entity.
//
// Invariant: the cache may be stale at any time. Only the store's version check decides a call.
package durable

import (
	"container/list"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/backend"
	"github.com/meshnode/meshnode/entity/internal/kernel/mailbox"
	"github.com/meshnode/meshnode/entity/internal/kernel/rows"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/membudget"
)

// Backend implements backend.Backend.
//
// Invariant: an entity is in idle if and only if it is in entities and has no pins. An entity's lock is
// taken before mu.
type Backend struct {
	cfg   backend.Config
	store *storeclient.Client
	// retention is how long the store keeps the result of a call with an idempotency key.
	retention time.Duration
	rows      *rows.Cache
	// states counts the committed records of all entities, and commits their pipelines.
	states       *membudget.Cache
	commits      *membudget.Account
	pendingBytes atomic.Int64 // the kind's part of commits

	mu       sync.Mutex
	entities map[string]*entity
	// idle is a list of *entity, with the least recently used first.
	idle list.List
}

// New returns the backend of a kind.
func New(cfg backend.Config, s *storeclient.Client, retention time.Duration) *Backend {
	b := &Backend{
		cfg:       cfg,
		store:     s,
		retention: retention,
		rows:      rows.NewCache(cfg.Memory),
		commits:   cfg.Memory.Account(membudget.Commits),
		entities:  map[string]*entity{},
	}
	b.states = cfg.Memory.NewCache(membudget.States, func() bool { return b.evictOne(0) })
	return b
}

func (b *Backend) Now() time.Time  { return b.store.Now() }
func (b *Backend) Wall() time.Time { return b.store.Wall() }

func (b *Backend) ConfirmedWall() time.Time { return b.store.ConfirmedWall() }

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
	case e == nil:
		full := len(b.entities) >= b.cfg.MaxEntities
		if full && !b.evictLocked(0) {
			return nil
		}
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

// unpin releases a pin. Without one, the entity stays cached only if keep is set.
func (b *Backend) unpin(e *entity, keep bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	e.pins--
	if e.pins > 0 {
		return
	}

	if keep {
		e.element = b.idle.PushBack(e)
		e.idleSince = time.Now()
	} else {
		b.removeLocked(e)
	}
}

// removeLocked forgets an entity that has no pins, and is not in idle.
func (b *Backend) removeLocked(e *entity) {
	delete(b.entities, e.key)
	b.states.Add(-e.cachedBytes)
	b.cfg.Stats.Active.Add(-1)
}

// peek returns an entity without pinning it, or nil if it is not in memory.
func (b *Backend) peek(key string) *entity {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.entities[key]
}

func (b *Backend) Evict() {
	for b.evictOne(b.cfg.Idle) {
	}
	b.rows.EvictIdle(b.cfg.Idle) // A query caches rows without keeping its entity in memory.
}

// evictOne is evictLocked. It takes the lock for one entity at a time, so that calls do not wait for long.
func (b *Backend) evictOne(idle time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.evictLocked(idle)
}

// evictLocked evicts the least recently used entity if it has been idle that long, and reports success.
func (b *Backend) evictLocked(idle time.Duration) bool {
	element := b.idle.Front()
	if element == nil {
		return false
	}
	oldest := element.Value.(*entity)
	if time.Since(oldest.idleSince) < idle {
		return false
	}

	b.idle.Remove(element)
	b.removeLocked(oldest)
	b.cfg.Stats.Evicted.Add(1)
	return true
}
