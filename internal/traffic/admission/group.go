package admission

import (
	"maps"
	"sync"
	"sync/atomic"
)

// maxGroupNames limits the undeclared names of a Group, because callers may choose them.
const maxGroupNames = 64

// Group has one value for each name, such as the limits of a method, so that slow work does not take the slots of fast
// work. It is safe for concurrent use.
//
// Invariant: once it has maxGroupNames names, new undeclared ones share the value with the empty name.
type Group[T any] struct {
	create func(name string) *T

	mu     sync.Mutex                    // serializes writers
	values atomic.Pointer[map[string]*T] // replaced on each change
}

// NewGroup returns a group whose values come from create.
func NewGroup[T any](create func(name string) *T) *Group[T] {
	g := &Group[T]{create: create}
	g.values.Store(&map[string]*T{})
	return g
}

// Of returns the value for a name that may be undeclared.
func (g *Group[T]) Of(name string) *T {
	values := g.All()
	if v := values[name]; v != nil {
		return v
	}
	if len(values) >= maxGroupNames {
		name = ""
	}
	return g.Declare(name)
}

// Declare returns the name's own value.
func (g *Group[T]) Declare(name string) *T {
	g.mu.Lock()
	defer g.mu.Unlock()
	values := g.All()
	if values[name] == nil {
		values = maps.Clone(values)
		values[name] = g.create(name)
		g.values.Store(&values)
	}
	return values[name]
}

// All returns the values by name. Do not modify the map.
func (g *Group[T]) All() map[string]*T { return *g.values.Load() }
