package feed

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// ResumeTime is how long subscriptions take to reopen after their key has moved.
	ResumeTime = 2 * time.Second
	// The least times between two presence notices to a subscriber, and between two calls of Rosters.Changed for a key.
	noticeInterval, hookInterval = 50 * time.Millisecond, 100 * time.Millisecond
	spareChanges                 = 256 // changes that a roster keeps beyond its number of entries
	// maxUserSize is one end user's share of a set, in bytes. The gateways' limits would add up over the nodes.
	maxUserSize = 64 << 10
)

// Rosters holds the presence sets of one kind. It is safe for concurrent use.
type Rosters struct {
	MaxSize int // of one set, in bytes
	// Changed is called after a set has changed, one call per key at a time. If it returns false, it is called again
	// for as long as the set has subscribers.
	Changed func(key string) bool
	Entries atomic.Int64 // of all sets

	mu    sync.Mutex // precedes roster.mu
	byKey map[string]*roster
}

// roster is the presence set of one entity.
//
// Invariant: entries has the value of each connection's newest subscription that has one. changes[i] has the index
// first+i. It is only trimmed to more changes than there are entries, so a reset never costs more than what it replaces.
type roster struct {
	all     *Rosters
	key     string
	settled time.Time // when the subscriptions of a previous owner have arrived

	mu          sync.Mutex
	subscribers map[string][]*Presence // by connection, oldest first
	entries     map[string]*entityrpc.PresenceEntry
	size        int
	userSizes   map[string]int             // the end users' parts of size; no zeros
	changes     []*entityrpc.PresenceEntry // without a Value if the connection has left
	first       uint64
	resumed     bool          // the set may be incomplete until settled
	reporting   bool          // report is due or running
	wake        chan struct{} // closed at the next change; nil if nobody waits
}

// Presence is a subscription's part in a presence set. Next is for one goroutine.
//
// Invariant: once started, the subscriber knows the changes before the index next.
type Presence struct {
	roster           *roster
	connection, user string
	isUser           bool

	// roster.mu guards these.
	value   []byte // nil: no entry
	closing bool
	started bool
	next    uint64
}

// Join adds a subscription without a value. resumed means that it may come from another owner. Call Close afterwards.
func (all *Rosters) Join(key string, subscriber *rpc.Identity, resumed bool) *Presence {
	all.mu.Lock()
	defer all.mu.Unlock()
	r := all.byKey[key]
	if r == nil {
		r = &roster{all: all, key: key, settled: time.Now().Add(ResumeTime), subscribers: map[string][]*Presence{}, entries: map[string]*entityrpc.PresenceEntry{}}
		r.userSizes = map[string]int{}
		if all.byKey == nil {
			all.byKey = map[string]*roster{}
		}
		all.byKey[key] = r
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &Presence{roster: r, connection: subscriber.Connection, user: subscriber.Name, isUser: subscriber.Role == rpc.RoleUser}
	open := slices.DeleteFunc(r.subscribers[p.connection], func(old *Presence) bool { return old.closing })
	r.subscribers[p.connection], r.resumed = append(open, p), r.resumed || resumed
	return p
}

// Get returns an entity's set, sorted by connection. Do not modify its values.
func (all *Rosters) Get(key string) []entityrpc.PresenceEntry {
	all.mu.Lock()
	r := all.byKey[key]
	all.mu.Unlock()
	if r == nil {
		return nil
	}
	r.mu.Lock()
	set := r.setLocked()
	r.mu.Unlock()
	slices.SortFunc(set, func(a, b entityrpc.PresenceEntry) int { return strings.Compare(a.Connection, b.Connection) })
	return set
}

func (r *roster) setLocked() []entityrpc.PresenceEntry {
	set := make([]entityrpc.PresenceEntry, 0, len(r.entries))
	for _, e := range r.entries {
		set = append(set, *e)
	}
	return set
}

// sizeOf returns the share of Rosters.MaxSize that a value takes, even while a newer subscription hides it.
func (p *Presence) sizeOf(value []byte) int {
	if value == nil {
		return 0
	}
	return overhead + len(p.user) + len(value)
}

// Set replaces the value, and retains it. See entityrpc.NewPresence.
func (p *Presence) Set(value []byte) error {
	if err := entityrpc.CheckPresence(value); err != nil {
		return err
	} else if len(value) == 0 || value[0] == msgpcode.Nil {
		value = nil
	}
	r := p.roster
	r.mu.Lock()
	defer r.mu.Unlock()
	if p.closing {
		return nil
	}
	growth := p.sizeOf(value) - p.sizeOf(p.value)
	if p.isUser && r.userSizes[p.user]+growth > maxUserSize {
		return rpc.Errorf(rpc.ResourceExhausted, "this user's presence in %.128q would exceed %d bytes; close some subscriptions", r.key, maxUserSize)
	} else if r.size+growth > r.all.MaxSize {
		return rpc.Errorf(rpc.ResourceExhausted, "the presence set of %.128q would exceed %d bytes; use smaller values or more keys", r.key, r.all.MaxSize)
	}
	p.value = value
	p.chargeLocked(growth)
	r.refreshLocked(p.connection)
	return nil
}

func (p *Presence) chargeLocked(size int) {
	r := p.roster
	if r.size += size; p.isUser {
		if r.userSizes[p.user] += size; r.userSizes[p.user] == 0 {
			delete(r.userSizes, p.user)
		}
	}
}

// Close ends the subscription. Its entry stays for linger, unless its connection joins again. Call it only once.
func (p *Presence) Close(linger time.Duration) {
	r := p.roster
	r.mu.Lock()
	defer r.mu.Unlock()
	p.closing = true
	time.AfterFunc(linger, func() {
		defer r.removeIfUnused()
		r.mu.Lock()
		defer r.mu.Unlock()
		rest := slices.DeleteFunc(r.subscribers[p.connection], func(other *Presence) bool { return other == p })
		if r.subscribers[p.connection] = rest; len(rest) == 0 {
			delete(r.subscribers, p.connection)
		}
		p.chargeLocked(-p.sizeOf(p.value))
		r.refreshLocked(p.connection)
	})
}

func (r *roster) removeIfUnused() {
	r.all.mu.Lock()
	defer r.all.mu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.subscribers) == 0 && !r.reporting && r.all.byKey[r.key] == r {
		delete(r.all.byKey, r.key)
	}
}

// refreshLocked derives a connection's entry from its subscriptions, and records any change.
func (r *roster) refreshLocked(connection string) {
	e, before := &entityrpc.PresenceEntry{Connection: connection}, len(r.entries)
	for _, p := range r.subscribers[connection] {
		if p.value != nil {
			e.User, e.Value = p.user, p.value
		}
	}
	switch old := r.entries[connection]; {
	case old == nil && e.Value == nil, old != nil && bytes.Equal(old.Value, e.Value):
		return
	case e.Value == nil:
		delete(r.entries, connection)
	default:
		r.entries[connection] = e
	}
	r.all.Entries.Add(int64(len(r.entries) - before))
	for r.changes = append(r.changes, e); len(r.changes) > len(r.entries)+spareChanges; r.first++ {
		r.changes[0], r.changes = nil, r.changes[1:]
	}
	if r.wake != nil {
		close(r.wake)
		r.wake = nil
	}
	if !r.reporting {
		r.reporting = true
		time.AfterFunc(hookInterval, r.report)
	}
}

func (r *roster) endLocked() uint64    { return r.first + uint64(len(r.changes)) }
func (r *roster) settlingLocked() bool { return r.resumed && time.Now().Before(r.settled) }

// report calls Rosters.Changed, and schedules itself again unless that has covered all changes.
func (r *roster) report() {
	defer r.removeIfUnused()
	r.mu.Lock()
	end, settling := r.endLocked(), r.settlingLocked()
	r.mu.Unlock()
	declined := !settling && !r.all.Changed(r.key)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reporting = settling || end != r.endLocked() || declined && len(r.subscribers) > 0; r.reporting {
		time.AfterFunc(hookInterval, r.report)
	}
}

// Next returns the subscriber's next notice, without a cursor, or nil. Call it again once the channel is closed.
func (p *Presence) Next() (*entityrpc.Event, <-chan struct{}) {
	r := p.roster
	r.mu.Lock()
	defer r.mu.Unlock()
	if !p.started && r.settlingLocked() {
		return nil, closedAfter(time.Until(r.settled))
	} else if p.started && p.next == r.endLocked() {
		if r.wake == nil {
			r.wake = make(chan struct{})
		}
		return nil, r.wake
	}
	notice := &entityrpc.Event{Type: entityrpc.TypePresence, Reset: !p.started || p.next < r.first}
	if notice.Reset {
		notice.Set, p.next = r.setLocked(), r.endLocked()
	}
	for _, change := range r.changes[p.next-r.first:] {
		if current := r.entries[change.Connection]; current == change {
			notice.Set = append(notice.Set, *change)
		} else if current == nil && change.Value == nil {
			notice.Left = append(notice.Left, change.Connection)
		}
	}
	p.started, p.next = true, r.endLocked()
	return notice, closedAfter(noticeInterval)
}

func closedAfter(d time.Duration) <-chan struct{} {
	c := make(chan struct{})
	time.AfterFunc(d, func() { close(c) })
	return c
}
