package admission

import (
	"maps"
	"sync"
	"sync/atomic"
)

// maxGroupQueues limits the queues of a Group, because callers may choose their names.
const maxGroupQueues = 64

// Group has one queue for each name, such as that of a method, so that slow work does not take the slots of fast
// work. It is safe for concurrent use.
//
// Invariant: names beyond maxGroupQueues share the queue with the empty name.
type Group struct {
	create func() *Queue

	mu     sync.Mutex                        // serializes writers
	queues atomic.Pointer[map[string]*Queue] // replaced on each change
}

// NewGroup returns a group whose queues come from create.
func NewGroup(create func() *Queue) *Group {
	g := &Group{create: create}
	g.queues.Store(&map[string]*Queue{})
	return g
}

// Of returns the queue for a name.
func (g *Group) Of(name string) *Queue {
	if q := g.find(name); q != nil {
		return q
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if q := g.find(name); q != nil {
		return q
	}
	queues := maps.Clone(*g.queues.Load())
	if len(queues) >= maxGroupQueues {
		name = ""
	}
	queues[name] = g.create()
	g.queues.Store(&queues)
	return queues[name]
}

func (g *Group) find(name string) *Queue {
	queues := *g.queues.Load()
	if q := queues[name]; q != nil || len(queues) < maxGroupQueues {
		return q
	}
	return queues[""] // nil until Of creates it
}

// Len returns the number of queues.
func (g *Group) Len() int { return len(*g.queues.Load()) }

// Stats returns the sums over all queues.
func (g *Group) Stats() (sum Stats) {
	for _, q := range *g.queues.Load() {
		stats := q.Stats()
		sum.Limit += stats.Limit
		sum.Running += stats.Running
		sum.Waiting += stats.Waiting
	}
	return sum
}
