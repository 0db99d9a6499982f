package feed

import "time"

// minRetention is how long the budget cannot evict an event that has subscribers. Without it, subscribers that keep
// up would get gaps whenever another consumer needs memory.
const minRetention = time.Second

// countLocked counts an event that was added to a feed in the node's budget.
func (h *Hub) countLocked(f *feed, data []byte) {
	h.memory.Add(sizeOfEvent(data))
	if f.element == nil {
		f.element = h.written.PushBack(f)
	} else {
		h.written.MoveToBack(f.element)
	}
}

func (h *Hub) unlistLocked(f *feed) {
	if f.element != nil {
		h.written.Remove(f.element)
		f.element = nil
	}
}

// evict drops the events of the least recently written feed, and reports whether it could drop any.
func (h *Hub) evict() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.size + h.transientSize
	for h.written.Len() > 0 && h.size+h.transientSize == before {
		f := h.written.Front().Value.(*feed)
		evictable := func(added time.Time) bool { return f.subscribers == 0 || time.Since(added) >= minRetention }
		h.trimTransientLocked(&f.transient, func() bool { return evictable(f.transient.entries[0].added) })
		h.trimLocked(f.key, f, func() bool { return evictable(f.entries[0].added) })
		if f.size+f.transient.size > 0 {
			break // All other feeds have been written even more recently.
		}
		h.unlistLocked(f)
	}
	return h.size+h.transientSize < before
}
