package admission

import (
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

	mu     sync.Mutex // serializes writers
	values sync.Map   // of *T, by name
	count  atomic.Int64
}

// NewGroup returns a group whose values come from create.
func NewGroup[T any](create func(name string) *T) *Group[T] { return &Group[T]{create: create} }

// Of returns the value for a name that may be undeclared.
func (g *Group[T]) Of(name string) *T {
	if v, ok := g.values.Load(name); ok {
		return v.(*T)
	}
	if g.Len() >= maxGroupNames {
		name = ""
	}
	return g.Declare(name)
}

// Declare returns the name's own value.
func (g *Group[T]) Declare(name string) *T {
	g.mu.Lock()
	defer g.mu.Unlock()
	if v, ok := g.values.Load(name); ok {
		return v.(*T)
	}
	v := g.create(name)
	g.values.Store(name, v)
	g.count.Add(1)
	return v
}

// Len returns the number of values.
func (g *Group[T]) Len() int { return int(g.count.Load()) }

// All yields the values, in no particular order.
func (g *Group[T]) All(yield func(*T) bool) {
	g.values.Range(func(_, v any) bool { return yield(v.(*T)) })
}
