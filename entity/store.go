package entity

import (
	"context"
	"errors"
	"sync"
)

// Store keeps the states of entities outside the memory of their nodes. The states of all nodes
// must be in one place, such as a database. Its methods are called from many goroutines, but for
// one entity from one at a time.
type Store interface {
	// Load returns the state that was saved last, and its version. For an entity that was never
	// saved, both are zero. For one that was forgotten, the state is nil.
	Load(ctx context.Context, kind, key string) (state []byte, version uint64, err error)
	// Save replaces the state of an entity and returns the version of the new one. If the stored
	// state has another version than the given one, Save changes nothing and returns ErrConflict.
	// Another node has then served the key meanwhile. Version 0 means that there is no state yet. A
	// nil state removes the entity, and next is not used. An entity must never have the same
	// version twice, not even after it was removed.
	Save(ctx context.Context, kind, key string, state []byte, version uint64) (next uint64, err error)
}

// ErrConflict means that the stored state is not the one that was to be replaced.
var ErrConflict = errors.New("entity: the stored state has another version")

// Memory is a Store in the memory of one process. It is for tests, where it outlives the nodes that
// share it. The zero value is ready.
type Memory struct {
	mu     sync.Mutex
	states map[[2]string]stored
	last   uint64 // version
}

type stored struct {
	state   []byte
	version uint64
}

// Load implements Store.
func (m *Memory) Load(_ context.Context, kind, key string) ([]byte, uint64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.states[[2]string{kind, key}]
	return s.state, s.version, nil
}

// Save implements Store.
func (m *Memory) Save(_ context.Context, kind, key string, state []byte, version uint64) (uint64, error) {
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
