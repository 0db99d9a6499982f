package entity

import (
	"context"
	"errors"
	"sync"
)

// Store persists the states of entities. All nodes must share the same storage, such as a database.
// Its methods are called concurrently, but not for the same entity on one node.
type Store interface {
	// Load returns the last saved state and its version. Both are zero for an entity that was never
	// saved. The state is nil for a deleted entity.
	Load(ctx context.Context, kind, key string) (state []byte, version uint64, err error)
	// Save replaces an entity's state if its stored version equals version, and returns the new
	// version. Otherwise another node has written the entity, and Save must change nothing and
	// return ErrConflict. Version 0 means that there is no state yet. A nil state deletes the
	// entity, and next is ignored. An entity's versions must never repeat, even after a deletion.
	Save(ctx context.Context, kind, key string, state []byte, version uint64) (next uint64, err error)
}

// ErrConflict is returned by Store.Save if the stored version is not the expected one.
var ErrConflict = errors.New("entity: the stored state has another version")

// MemoryStore is an in-memory Store for tests, in which several nodes share it. The zero value is
// ready to use.
type MemoryStore struct {
	mu     sync.Mutex
	states map[[2]string]stored
	last   uint64 // version
}

type stored struct {
	state   []byte
	version uint64
}

// Load implements Store.
func (m *MemoryStore) Load(_ context.Context, kind, key string) ([]byte, uint64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.states[[2]string{kind, key}]
	return s.state, s.version, nil
}

// Save implements Store.
func (m *MemoryStore) Save(_ context.Context, kind, key string, state []byte, version uint64) (uint64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := [2]string{kind, key}
	if m.states[id].version != version {
		return 0, ErrConflict
	}
	if state == nil {
		delete(m.states, id)
		return 0, nil
	}
	if m.states == nil {
		m.states = make(map[[2]string]stored)
	}
	m.last++
	m.states[id] = stored{state, m.last}
	return m.last, nil
}
