package feed

// Changed reports that an entity's state or rows have changed, which may end a subscriber's access. Call it before the
// Publish of the same commit.
func (h *Hub) Changed(key string) {
	if h.OnChange != nil {
		h.OnChange(key)
	}
	h.MayHaveChanged(key)
}

// MayHaveChanged is Changed without OnChange.
func (h *Hub) MayHaveChanged(key string) {
	if h.subscribers.Load() == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if f := h.feeds[key]; f != nil {
		f.countChange()
	}
}

func (f *feed) countChange() {
	f.changes++
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
}

// Changes returns how often the entity has changed while it had subscribers, and a channel that is closed at the next change.
func (s *Subscriber) Changes() (count uint64, next <-chan struct{}) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	f := s.feed
	if f.changed == nil {
		f.changed = make(chan struct{})
	}
	return f.changes, f.changed
}
