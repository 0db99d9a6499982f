// Package feed buffers the recent events of entities for their subscribers. Publishing only appends
// to a bounded buffer, and each subscriber reads it at its own pace. So a slow subscriber never
// delays an entity; it gets a gap notice instead. The changes of presence sets reach subscribers in the same way.
package feed

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
)

// Limits of the buffers. Sizes are in bytes.
const (
	maxEvents   = 2048 // of one entity
	maxFeedSize = 4 << 20
	// maxHubSize limits all buffers of a Hub, except for the latest Publish to each subscribed entity.
	// Entities without subscribers may use half of it.
	maxHubSize = 64 << 20
	overhead   = 128 // added to the size of each event
	// retention is how long an event is kept for subscribers that reconnect.
	retention = time.Minute
)

// Hub holds the feeds of one kind. The zero value is empty. It is safe for concurrent use.
type Hub struct {
	count       atomic.Int64 // len(feeds)
	subscribers atomic.Int64
	gaps        atomic.Uint64

	mu                  sync.Mutex
	feeds               map[string]*feed
	size, transientSize int
}

// feed is the recent history of one entity.
//
// Invariant: entries[i] has the index first+i. An entry with an event directly succeeds the position
// before it, which is base for the first one. base is meaningless while updates is 0.
type feed struct {
	base        entityrpc.Position
	first       uint64
	entries     []entry
	size        int
	updates     uint64 // calls of Publish and Advance
	subscribers int
	transient   transient
	wake        chan struct{} // closed at the next entry; nil if nobody waits
}

type entry struct {
	Position entityrpc.Position
	Data     []byte // nil if the position has jumped without an event
	added    time.Time
}

func (f *feed) position() entityrpc.Position { return f.before(len(f.entries)) }

// before returns the position that precedes entries[i]. i may be len(entries).
func (f *feed) before(i int) entityrpc.Position {
	if i > 0 {
		return f.entries[i-1].Position
	}
	return f.base
}

// afterDeletion returns the index that follows the latest deletion of the given epoch or an earlier
// one. If the feed holds none, it returns the first index.
func (f *feed) afterDeletion(epoch uint64) uint64 {
	for i, e := range slices.Backward(f.entries) {
		if e.Position.Seq == 0 && f.before(i).Epoch <= epoch {
			return f.first + uint64(i) + 1
		}
	}
	return f.first
}

// resumeAt is before for a subscriber's messages. After a deletion it keeps the deleted epoch, because
// the zero position also precedes the events of that epoch.
func (f *feed) resumeAt(i int) entityrpc.Position {
	p := f.before(i)
	if p.Seq == 0 && i > 0 {
		p.Epoch = f.before(i - 1).Epoch
	}
	return p
}

// Batch holds the events of one call, with consecutive positions after From.
type Batch struct {
	From   entityrpc.Position
	Epoch  uint64
	Events [][]byte
	size   int
}

// NewBatch returns an empty batch. If from is zero, its events start an epoch that is derived from now.
func NewBatch(from entityrpc.Position, now time.Time) *Batch {
	return &Batch{From: from, Epoch: cmp.Or(from.Epoch, uint64(now.UnixMicro()))}
}

// Add appends an encoded event.
func (b *Batch) Add(data []byte) { b.Events, b.size = append(b.Events, data), b.size+len(data) }

// Len returns the number of events, and their size in bytes.
func (b *Batch) Len() (count, size int) { return len(b.Events), b.size }

func (b *Batch) after(count int) entityrpc.Position {
	return entityrpc.Position{Epoch: b.Epoch, Seq: b.From.Seq + uint64(count)}
}

// End returns the position of the batch's last event.
func (b *Batch) End() entityrpc.Position { return b.after(len(b.Events)) }

// Merged returns the position of an entity whose two copies have diverged. It starts another epoch,
// so that every subscriber gets a gap, and continues the sequence numbers of the newer copy.
func Merged(newer, older entityrpc.Position, now time.Time) entityrpc.Position {
	last := max(newer.Epoch, older.Epoch)
	if last == 0 { // neither has published an event
		return entityrpc.Position{}
	}
	return entityrpc.Position{Epoch: max(uint64(now.UnixMicro()), last+1), Seq: cmp.Or(newer.Seq, older.Seq)}
}

// Publish appends committed events to an entity's feed.
func (h *Hub) Publish(key string, b *Batch) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := h.feedLocked(key)
	h.advanceLocked(f, b.From)
	for i, data := range b.Events {
		h.appendLocked(f, b.after(i+1), data)
	}
	keep, limit := f.share(len(b.Events))
	h.trimLocked(key, f, func() bool { return len(f.entries) > keep && h.size > limit })
}

// Advance reports an entity's committed position. If the entity has a feed at another position,
// its subscribers get a gap.
func (h *Hub) Advance(key string, to entityrpc.Position) {
	if h.count.Load() == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if f := h.feeds[key]; f != nil {
		h.advanceLocked(f, to)
		h.trimLocked(key, f, func() bool { return false })
	}
}

// Expire drops the events that are older than retention.
func (h *Hub) Expire() {
	h.mu.Lock()
	defer h.mu.Unlock()
	oldest := time.Now().Add(-retention)
	for key, f := range h.feeds {
		h.trimTransientLocked(&f.transient, func() bool { return f.transient.entries[0].added.Before(oldest) })
		h.trimLocked(key, f, func() bool { return f.entries[0].added.Before(oldest) })
	}
}

// Stats returns the number of subscribers, and of the gaps that they were sent.
func (h *Hub) Stats() (subscribers int64, gaps uint64) { return h.subscribers.Load(), h.gaps.Load() }

func (h *Hub) feedLocked(key string) *feed {
	f := h.feeds[key]
	if f == nil {
		if f = new(feed); h.feeds == nil {
			h.feeds = map[string]*feed{}
		}
		h.feeds[key] = f
		h.count.Add(1)
	}
	return f
}

func (h *Hub) advanceLocked(f *feed, to entityrpc.Position) {
	if f.updates++; f.updates == 1 {
		f.base = to
	} else if f.position() != to {
		h.appendLocked(f, to, nil)
	}
}

func (h *Hub) appendLocked(f *feed, p entityrpc.Position, data []byte) {
	f.entries = append(f.entries, entry{p, data, time.Now()})
	f.size += overhead + len(data)
	h.size += overhead + len(data)
	f.notify()
}

// share returns how many of the entries just added the feed keeps in any case, and the size of the hub's
// buffers up to which it keeps others.
func (f *feed) share(added int) (keep, limit int) {
	if f.subscribers == 0 {
		return 0, maxHubSize / 2
	}
	return added, maxHubSize
}

func (f *feed) notify() {
	if f.wake != nil {
		close(f.wake)
		f.wake = nil
	}
}

// trimLocked drops the oldest entries while the feed exceeds its limits or drop returns true. It
// removes a feed that has neither entries nor subscribers.
func (h *Hub) trimLocked(key string, f *feed, drop func() bool) {
	for len(f.entries) > 0 && (len(f.entries) > maxEvents || f.size > maxFeedSize || drop()) {
		oldest := &f.entries[0]
		f.size -= overhead + len(oldest.Data)
		h.size -= overhead + len(oldest.Data)
		f.base, f.first, f.entries, *oldest = oldest.Position, f.first+1, f.entries[1:], entry{}
	}
	if len(f.entries) == 0 {
		f.entries = nil
	}
	h.removeIfUnusedLocked(key, f)
}

func (h *Hub) removeIfUnusedLocked(key string, f *feed) {
	if len(f.entries)+len(f.transient.entries)+f.subscribers == 0 {
		delete(h.feeds, key)
		h.count.Add(-1)
	}
}

// Subscriber reads one entity's feed. It is for one goroutine.
//
// Invariant: after Start, last is the entity's position at the latest message, and next is the index
// of the first entry that the subscriber has not passed.
type Subscriber struct {
	hub    *Hub
	key    string
	feed   *feed
	last   entityrpc.Position
	next   uint64
	cursor entityrpc.Cursor // of the latest message
}

// Subscribe returns a subscriber to an entity. Report the entity's position with Advance, then call
// Start, and finally Close.
func (h *Hub) Subscribe(key string) *Subscriber {
	h.mu.Lock()
	defer h.mu.Unlock()
	f := h.feedLocked(key)
	f.subscribers++
	h.subscribers.Add(1)
	return &Subscriber{hub: h, key: key, feed: f}
}

// Advance is Hub.Advance, unless the position was reported since Updates returned updates.
func (s *Subscriber) Advance(to entityrpc.Position, updates uint64) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	if s.feed.updates == updates {
		s.hub.advanceLocked(s.feed, to)
	}
}

// Updates returns how often the entity's position was reported, whether or not it had changed.
func (s *Subscriber) Updates() uint64 {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	return s.feed.updates
}

// HasReached reports whether the feed's position is known, and is not before p, which may be nil. A
// feed lags if other nodes have published since this one did.
func (s *Subscriber) HasReached(p *entityrpc.Cursor) bool {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	own := s.feed.position()
	return s.feed.updates > 0 && (p == nil || own.Epoch > p.Position.Epoch || own.Epoch == p.Position.Epoch && own.Seq >= p.Position.Seq)
}

// Start positions the subscriber, at the end of the feed if from is nil. It returns the message of
// TypeOpen.
func (s *Subscriber) Start(from *entityrpc.Cursor) entityrpc.Event {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	f := s.feed
	s.last, s.next = f.position(), f.first+uint64(len(f.entries))
	if from == nil {
		s.cursor = entityrpc.Cursor{Position: f.resumeAt(len(f.entries)), Emitted: f.transient.last}
		return entityrpc.Event{Type: entityrpc.TypeOpen, Cursor: s.cursor}
	}
	s.cursor = *from
	switch after := from.Position; {
	case after.Seq == 0:
		s.last, s.next = entityrpc.Position{}, f.afterDeletion(after.Epoch)
	case after != s.last:
		s.last = after
		// Replay the entries that are known to follow after. Next reports any others as a gap.
		follows := func(p entityrpc.Position) bool { return p == after || missed(after, p) > 0 }
		if follows(f.base) {
			s.next = f.first
		} else if i := slices.IndexFunc(f.entries, func(e entry) bool { return follows(e.Position) }); i >= 0 {
			s.next = f.first + uint64(i) + 1
		}
	}
	return entityrpc.Event{Type: entityrpc.TypeOpen, Cursor: s.cursor}
}

// Next returns the next message. If there is none yet, it returns a channel that is closed when
// there is one.
func (s *Subscriber) Next() (entityrpc.Event, <-chan struct{}) {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	f := s.feed
	s.next = max(s.next, f.first)
	for ; ; s.next++ {
		i := int(s.next - f.first)
		if before := f.before(i); before != s.last {
			s.cursor.Position = f.resumeAt(i)
			gap := entityrpc.Event{Type: entityrpc.TypeGap, Cursor: s.cursor, Missed: missed(s.last, before)}
			s.last = before
			s.hub.gaps.Add(1)
			return gap, nil
		}
		switch e, ok := s.nextTransient(); {
		case ok:
			return e, nil
		case i == len(f.entries):
			if f.wake == nil {
				f.wake = make(chan struct{})
			}
			return entityrpc.Event{}, f.wake
		case f.entries[i].Data != nil:
			s.last, s.next = f.entries[i].Position, s.next+1
			s.cursor.Position = s.last
			return entityrpc.Event{Type: entityrpc.TypeEvent, Cursor: s.cursor, Data: f.entries[i].Data}, nil
		}
	}
}

// missed returns the number of events after from, up to and including to, or 0 if it is unknown.
func missed(from, to entityrpc.Position) uint64 {
	if (from.Epoch == to.Epoch || from.Epoch == 0) && to.Seq > from.Seq {
		return to.Seq - from.Seq
	}
	return 0
}

// Close unsubscribes. Call it only once.
func (s *Subscriber) Close() {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	s.feed.subscribers--
	s.hub.subscribers.Add(-1)
	s.hub.trimLocked(s.key, s.feed, func() bool { return false })
}
