// Package connlimit bounds the number of inbound connections, so that a flood from some addresses
// cannot lock out the others.
//
// This package is unstable: it serves the listeners of a node, and any minor version may change it.
package connlimit

import (
	"container/list"
	"net"
	"net/netip"
	"sync"
)

const (
	// MaxUnauthenticated is the transport's limit for each stage before a peer is identified.
	MaxUnauthenticated = 1024
	// memberReserve is the largest part of such a limit that is reserved for members.
	memberReserve = 128
)

// Limiter is a bounded set of inbound connections. When it is full, it makes room for a new
// connection by evicting the least recently active one of the address with the most connections. A
// flood from a few addresses therefore evicts its own connections first. Part of the limit can be
// reserved for the addresses of cluster members; for other addresses, it is full that much earlier.
//
// A Limiter is safe for concurrent use.
//
// Invariant: total is the number of entries in groups, and at most limit. At most limit - reserve
// of them are from non-members. An entry stays in its group until it is removed or evicted. Every
// group is non-empty and in exactly one of the two heaps.
type Limiter struct {
	what           string // describes the connections in errors
	limit, reserve int

	mu          sync.Mutex
	isMember    func(netip.Addr) bool // may be nil
	groups      map[netip.Prefix]*group
	others      groupHeap // groups of non-members
	members     groupHeap // groups of members
	total       int
	fromMembers int    // number of entries from members
	clock       uint64 // logical clock, advanced by Add and Touch
	closed      bool
}

// Entry is one connection in a Limiter.
type Entry struct {
	limiter    *Limiter
	nc         net.Conn
	inUse      func() bool // nil: never in use
	group      *group
	elem       *list.Element // position in group.list; nil once removed
	lastActive uint64
	evicted    error // set on eviction
}

// NewUnauthenticated returns a Limiter for up to limit connections whose peers have not identified
// themselves yet. A quarter of the limit, but at most 128, is reserved for the addresses for which
// isMember returns true. isMember must not block, and may be nil.
func NewUnauthenticated(limit int, isMember func(netip.Addr) bool) *Limiter {
	return newLimiter("unauthenticated connections", limit, min(memberReserve, limit/4), isMember)
}

// NewEstablished returns a Limiter for up to limit established connections. what names them in
// errors. If isMember is not nil, a sixteenth of the limit is reserved for members.
func NewEstablished(what string, limit int, isMember func(netip.Addr) bool) *Limiter {
	reserve := 0
	if isMember != nil {
		reserve = limit / 16
	}
	return newLimiter(what, limit, reserve, isMember)
}

func newLimiter(what string, limit, reserve int, isMember func(netip.Addr) bool) *Limiter {
	return &Limiter{
		what: what, limit: limit, reserve: reserve, isMember: isMember, groups: make(map[netip.Prefix]*group),
	}
}

func (l *Limiter) SetMember(isMember func(netip.Addr) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isMember = isMember
}

// Add adds a connection, and evicts another one if the Limiter is full. It returns nil after Close.
func (l *Limiter) Add(nc net.Conn) *Entry {
	e, _ := l.TryAdd(nc, nil)
	return e
}

// TryAdd is like Add for a connection that may carry calls. inUse reports whether it does, and must
// not block. Eviction skips up to maxSkipped connections in use. If the next is in use too, it is
// evicted only if its address keeps at least as many connections as nc's then has; otherwise TryAdd
// rejects nc with an error that wraps ErrEvicted. After Close it returns net.ErrClosed.
func (l *Limiter) TryAdd(nc net.Conn, inUse func() bool) (*Entry, error) {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil, net.ErrClosed
	}
	g := l.groupLocked(nc.RemoteAddr())
	var victim *Entry
	if l.total >= l.limit || !g.member && l.total-l.fromMembers >= l.limit-l.reserve {
		victim = l.victimLocked()
		from := victim.group
		evicted := &evictionError{what: l.what, from: from.from, count: from.list.Len(), total: l.total}
		if victim.used() && from.list.Len() <= g.list.Len()+1 {
			l.mu.Unlock()
			return nil, evicted
		}
		victim.evicted = evicted
		l.removeLocked(victim)
	}
	l.clock++
	e := &Entry{limiter: l, nc: nc, inUse: inUse, group: g, lastActive: l.clock}
	l.groups[g.from] = g // evicting the group's last entry has deleted it
	e.elem = g.list.PushBack(e)
	l.fixLocked(g)
	l.total++
	if g.member {
		l.fromMembers++
	}
	l.mu.Unlock()
	if victim != nil {
		abort(victim.nc)
	}
	return e, nil
}

func (l *Limiter) removeLocked(e *Entry) {
	if e.elem == nil {
		return
	}
	g := e.group
	g.list.Remove(e.elem)
	e.elem = nil
	l.total--
	if g.member {
		l.fromMembers--
	}
	l.fixLocked(g)
	if g.list.Len() == 0 {
		delete(l.groups, g.from)
	}
}

func (l *Limiter) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total
}

// Close closes all connections and rejects new ones.
func (l *Limiter) Close() {
	l.mu.Lock()
	l.closed = true
	var open []net.Conn
	for _, g := range l.groups {
		for e := g.list.Front(); e != nil; e = e.Next() {
			open = append(open, e.Value.(*Entry).nc)
		}
	}
	l.mu.Unlock()
	for _, nc := range open {
		_ = nc.Close()
	}
}

// Touch records activity on the connection, which makes it the last of its address to be evicted.
func (e *Entry) Touch() {
	l := e.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	l.touchLocked(e)
}

func (l *Limiter) touchLocked(e *Entry) {
	if e.elem == nil {
		return
	}
	l.clock++
	e.lastActive = l.clock
	e.group.list.MoveToBack(e.elem)
	l.fixLocked(e.group)
}

func (e *Entry) used() bool { return e.inUse != nil && e.inUse() }

// Leave removes the connection from the Limiter, and returns the result of Evicted.
func (e *Entry) Leave() error {
	e.limiter.mu.Lock()
	defer e.limiter.mu.Unlock()
	e.limiter.removeLocked(e)
	return e.evicted
}

// Evicted returns an error that wraps ErrEvicted if the connection was evicted, else nil.
func (e *Entry) Evicted() error {
	e.limiter.mu.Lock()
	defer e.limiter.mu.Unlock()
	return e.evicted
}
