package feed

// This file keeps the events of a deleted entity from the subscribers of a later entity with its key. Only a subscriber
// that has started before the deletion can still read them.

// Deleted reports that an entity has been deleted, or that another entity may have taken its place. Call it after the Publish
// and the Advance of the same commit. A position of another epoch has the same effect.
func (h *Hub) Deleted(key string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := h.feeds[key]
	if f == nil {
		h.reportDeletion(key) // The presence of a closed subscription may linger.
		return
	}
	h.recordDeletionLocked(f)
	hasNoSubscribers := func() bool { return f.subscribers == 0 }
	h.trimTransientLocked(&f.transient, hasNoSubscribers)
	h.trimLocked(key, f, hasNoSubscribers)
}

func (h *Hub) recordDeletionLocked(f *feed) {
	f.start = f.end()
	f.transient.start = f.transient.last
	f.deletions.Add(1)
	f.countChange()
	h.reportDeletion(f.key)
}

func (h *Hub) reportDeletion(key string) {
	if h.OnDelete != nil {
		h.OnDelete(key)
	}
}

// Deletions returns a count that grows with each deletion, before Hub.OnDelete learns of it. It is safe for concurrent use.
func (s *Subscriber) Deletions() uint64 { return s.feed.deletions.Load() }

// MayReadDeleted reports whether an entity has been deleted since Start, so that Next may return that entity's events.
func (s *Subscriber) MayReadDeleted() bool { return s.Deletions() != s.deletions }
