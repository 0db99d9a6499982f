package feed

import (
	"crypto/rand"
	"encoding/binary"
	"time"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
)

// transient buffers the emitted events of one entity. They have their own limits, so that they never
// displace published events.
//
// Invariant: entries ends at last, and has consecutive sequence numbers. last.Epoch is unique to this
// buffer, and is 0 before its first event.
type transient struct {
	last    entityrpc.Position
	entries []emitted
	size    int
}

type emitted struct {
	data     []byte
	added    time.Time
	precedes uint64 // the index of the next entry of the feed
}

// Emit appends a transient event to an entity's feed.
func (h *Hub) Emit(key string, data []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := h.feedLocked(key)
	t := &f.transient
	if t.last.Seq++; t.last.Epoch == 0 {
		var random [8]byte
		_, _ = rand.Read(random[:6]) // never fails
		t.last.Epoch = binary.LittleEndian.Uint64(random[:]) + 1
	}
	t.entries = append(t.entries, emitted{data, time.Now(), f.first + uint64(len(f.entries))})
	t.size += overhead + len(data)
	h.transientSize += overhead + len(data)
	f.notify()
	keep, limit := f.share(1)
	h.trimTransientLocked(t, func() bool { return len(t.entries) > keep && h.transientSize > limit })
	h.removeIfUnusedLocked(key, f)
}

// DropEmitted discards the transient events of the keys that have moved. Should a key return, its
// subscribers get a gap for what was emitted elsewhere.
func (h *Hub) DropEmitted(moved func(key string) bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, f := range h.feeds {
		if f.transient.last.Epoch != 0 && moved(key) {
			h.transientSize -= f.transient.size
			f.transient = transient{}
		}
	}
}

func (h *Hub) trimTransientLocked(t *transient, drop func() bool) {
	for len(t.entries) > 0 && (len(t.entries) > maxEvents || t.size > maxFeedSize || drop()) {
		t.size -= overhead + len(t.entries[0].data)
		h.transientSize -= overhead + len(t.entries[0].data)
		t.entries[0], t.entries = emitted{}, t.entries[1:]
	}
	if len(t.entries) == 0 {
		t.entries = nil
	}
}

// nextTransient returns the next transient event or gap, unless a published event comes first.
func (s *Subscriber) nextTransient() (e entityrpc.Event, ok bool) {
	t, at := &s.feed.transient, s.cursor.Emitted
	if at.Epoch == 0 {
		at.Epoch = t.last.Epoch
	}
	oldest := entityrpc.Position{Epoch: t.last.Epoch, Seq: t.last.Seq - uint64(len(t.entries))} // precedes entries
	switch {
	case at.Epoch != oldest.Epoch || at.Seq < oldest.Seq || at.Seq > t.last.Seq:
		e.Type, e.Missed, at = entityrpc.TypeGap, missed(at, oldest), oldest
		s.hub.gaps.Add(1)
	case at == t.last || t.entries[at.Seq-oldest.Seq].precedes > s.next:
		return e, false
	default:
		e.Type, e.Data = entityrpc.TypeEvent, t.entries[at.Seq-oldest.Seq].data
		at.Seq++
	}
	s.cursor.Emitted = at
	e.Cursor, e.Transient = s.cursor, true
	return e, true
}
