package connlimit

import (
	"container/heap"
	"container/list"
	"errors"
	"fmt"
	"net"
	"net/netip"
)

// ErrEvicted means that a full Limiter closed a connection, or that TryAdd rejected a new one.
var ErrEvicted = errors.New("transport: connection evicted")

// evictionError is ErrEvicted with the address of the connection that was chosen for eviction.
type evictionError struct {
	what  string       // describes the connections
	from  netip.Prefix // an IPv4 address or an IPv6 /64
	count int          // connections from that address
	total int          // connections from all addresses
}

func (e *evictionError) Error() string {
	from := "one address"
	switch {
	case e.from.IsSingleIP():
		from = e.from.Addr().String()
	case e.from.IsValid():
		from = e.from.String()
	}
	return fmt.Sprintf("%v: %d of %d %s are from %s", ErrEvicted, e.count, e.total, e.what, from)
}

func (e *evictionError) Unwrap() error { return ErrEvicted }

// group holds the entries of one address, or of one IPv6 /64.
type group struct {
	from   netip.Prefix
	member bool
	list   list.List // of *Entry, least recently active first
	index  int       // position in its heap, from 1; 0: not in a heap
}

func (g *group) first() *Entry { return g.list.Front().Value.(*Entry) }

// before reports whether an entry of g should be evicted before one of o.
func (g *group) before(o *group) bool {
	if n, m := g.list.Len(), o.list.Len(); n != m {
		return n > m
	}
	return g.first().lastActive < o.first().lastActive
}

// groupHeap orders groups for eviction: the largest first, and among equals the one with the least
// recently active entry.
type groupHeap []*group

func (c groupHeap) Len() int { return len(c) }

func (c groupHeap) Less(i, j int) bool { return c[i].before(c[j]) }

func (c groupHeap) Swap(i, j int) {
	c[i], c[j] = c[j], c[i]
	c[i].index, c[j].index = i+1, j+1
}

func (c *groupHeap) Push(g any) {
	*c = append(*c, g.(*group))
	(*c)[len(*c)-1].index = len(*c)
}

func (c *groupHeap) Pop() any {
	last := len(*c) - 1
	g := (*c)[last]
	(*c)[last], *c = nil, (*c)[:last]
	g.index = 0
	return g
}

// fixLocked adds g to its heap, removes it if it is empty, or restores the order after a change.
func (l *Limiter) fixLocked(g *group) {
	c := &l.others
	if g.member {
		c = &l.members
	}
	switch {
	case g.index == 0:
		heap.Push(c, g)
	case g.list.Len() == 0:
		heap.Remove(c, g.index-1)
	default:
		heap.Fix(c, g.index-1)
	}
}

// maxSkipped is how many in-use connections victimLocked skips to find an idle one. A few suffice,
// because in-use connections sort last unless they have only just become active.
const maxSkipped = 8

// victimLocked returns the entry to evict. It spares members while they are within their reserve.
func (l *Limiter) victimLocked() *Entry {
	victim := l.firstLocked()
	for range maxSkipped {
		if !victim.used() {
			break
		}
		l.touchLocked(victim)
		victim = l.firstLocked()
	}
	return victim
}

func (l *Limiter) firstLocked() *Entry {
	keep := l.total < l.limit || l.fromMembers <= l.reserve
	if len(l.others) == 0 || len(l.members) > 0 && !keep && l.members[0].before(l.others[0]) {
		return l.members[0].first()
	}
	return l.others[0].first()
}

// groupLocked returns the group of an address, or a new one that is not yet in l.groups.
func (l *Limiter) groupLocked(remote net.Addr) *group {
	addr := addrOf(remote)
	from := netip.PrefixFrom(addr, addr.BitLen())
	if g := l.groups[from]; g != nil {
		return g
	}
	member := l.isMember != nil && l.isMember(addr)
	if addr.Is6() && !member {
		from, _ = addr.Prefix(64)
		if g := l.groups[from]; g != nil {
			return g
		}
	}
	return &group{from: from, member: member}
}

// addrOf returns the IP address of remote, or the zero Addr if it has none.
func addrOf(remote net.Addr) netip.Addr {
	if tcp, ok := remote.(*net.TCPAddr); ok {
		return tcp.AddrPort().Addr().Unmap().WithZone("")
	}
	if remote == nil {
		return netip.Addr{}
	}
	at, _ := netip.ParseAddrPort(remote.String())
	return at.Addr().Unmap().WithZone("")
}

// abort closes nc without a TLS close_notify, which could block.
func abort(nc net.Conn) {
	if peeked, ok := nc.(interface{ Unwrap() net.Conn }); ok {
		nc = peeked.Unwrap()
	}
	if secure, ok := nc.(interface{ NetConn() net.Conn }); ok {
		nc = secure.NetConn()
	}
	_ = nc.Close()
}
