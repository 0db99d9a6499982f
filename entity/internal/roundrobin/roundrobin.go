// Package roundrobin has a queue whose keys take turns.
package roundrobin

import "container/list"

// Queue keeps the order of the values of each key. The zero value is empty. It is not safe for concurrent use.
//
// Invariant: turns and byKey have exactly the keys that have a value.
type Queue[T any] struct {
	turns list.List // of *flow
	byKey map[string]*flow
}

type flow struct {
	key    string
	values list.List
	turn   *list.Element
}

// Push adds a value. Call remove at most once, and only while the value is queued.
func (q *Queue[T]) Push(key string, value T) (remove func()) {
	if q.byKey == nil {
		q.byKey = map[string]*flow{}
	}
	f := q.byKey[key]
	if f == nil {
		f = &flow{key: key}
		f.turn = q.turns.PushBack(f)
		q.byKey[key] = f
	}
	place := f.values.PushBack(value)
	return func() { q.remove(f, place) }
}

// IsEmpty reports whether no value is queued.
func (q *Queue[T]) IsEmpty() bool { return len(q.byKey) == 0 }

// Pop removes the oldest value of the next key. The queue must not be empty.
func (q *Queue[T]) Pop() T {
	f := q.turns.Front().Value.(*flow)
	q.turns.MoveToBack(f.turn)
	return q.remove(f, f.values.Front())
}

func (q *Queue[T]) remove(f *flow, place *list.Element) T {
	if f.values.Len() == 1 {
		q.turns.Remove(f.turn)
		delete(q.byKey, f.key)
	}
	return f.values.Remove(place).(T)
}
