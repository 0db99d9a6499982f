package mesh

import (
	"container/heap"
	"container/list"
	"errors"
	"fmt"
	"net"
	"net/netip"
)

// ErrCrowded: the stream was closed to make room, because it was the one that had
// been silent for longest, of the address with most.
var ErrCrowded = errors.New("transport: closed to make room for others")

// CrowdedError says whose streams crowd a port. It is ErrCrowded too.
type CrowdedError struct {
	What  string       // they are, such as "streams that have not said who they are"
	From  netip.Prefix // an address of IPv4, a /64 of IPv6
	Count int          // its streams
	All   int          // all of them
}

// Error implements error.
func (e *CrowdedError) Error() string {
	from := "one address"
	switch {
	case e.From.IsSingleIP():
		from = e.From.Addr().String()
	case e.From.IsValid():
		from = e.From.String()
	}
	return fmt.Sprintf("%v: of %d %s %d come from %s", ErrCrowded, e.All, e.What, e.Count, from)
}

// Unwrap returns ErrCrowded.
func (e *CrowdedError) Unwrap() error { return ErrCrowded }

// strangerGroup is the strangers of one address.
type strangerGroup struct {
	from  netip.Prefix
	known bool
	list  list.List // of *Stranger, silent for longest first
	index int       // in its crowd, from 1; 0: it is not there
}

// first is the one that has been silent for longest.
func (g *strangerGroup) first() *Stranger { return g.list.Front().Value.(*Stranger) }

// before reports whether a stranger of g makes room before one of o.
func (g *strangerGroup) before(o *strangerGroup) bool {
	if n, m := g.list.Len(), o.list.Len(); n != m {
		return n > m
	}
	return g.first().heard < o.first().heard
}

// crowd is groups as a heap: the one with most strangers first and, of equals, that of the one that
// has been silent for longest.
type crowd []*strangerGroup

// Len implements heap.Interface.
func (c crowd) Len() int { return len(c) }

// Less implements heap.Interface.
func (c crowd) Less(i, j int) bool { return c[i].before(c[j]) }

// Swap implements heap.Interface.
func (c crowd) Swap(i, j int) {
	c[i], c[j] = c[j], c[i]
	c[i].index, c[j].index = i+1, j+1
}

// Push implements heap.Interface.
func (c *crowd) Push(g any) {
	*c = append(*c, g.(*strangerGroup))
	(*c)[len(*c)-1].index = len(*c)
}

// Pop implements heap.Interface.
func (c *crowd) Pop() any {
	last := len(*c) - 1
	g := (*c)[last]
	(*c)[last], *c = nil, (*c)[:last]
	g.index = 0
	return g
}

// sortLocked puts a group that has changed to its place.
func (s *Strangers) sortLocked(g *strangerGroup) {
	c := &s.unknown
	if g.known {
		c = &s.known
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

// chances is how many that are in use are passed by to find one that is not. Those come last, but
// for some that have only begun to be.
const chances = 8

// victimLocked returns whom to close: of the address that has most, whoever has been
// silent for longest. What is kept for members is not touched.
func (s *Strangers) victimLocked() *Stranger {
	victim := s.firstLocked()
	for range chances {
		if !victim.used() {
			break
		}
		s.touchLocked(victim)
		victim = s.firstLocked()
	}
	return victim
}

func (s *Strangers) firstLocked() *Stranger {
	keep := s.all < s.limit || s.ofMembers <= s.reserve
	if len(s.known) > 0 && !keep && (len(s.unknown) == 0 || s.known[0].before(s.unknown[0])) {
		return s.known[0].first()
	}
	return s.unknown[0].first()
}

// groupLocked returns the group of an address.
func (s *Strangers) groupLocked(remote net.Addr) *strangerGroup {
	addr := addrOf(remote)
	from := netip.PrefixFrom(addr, addr.BitLen())
	if g := s.groups[from]; g != nil {
		return g
	}
	known := s.member != nil && s.member(addr)
	if addr.Is6() && !known {
		from, _ = addr.Prefix(64)
		if g := s.groups[from]; g != nil {
			return g
		}
	}
	return &strangerGroup{from: from, known: known}
}

// addrOf returns the address of a stream's other end; the zero one if it has none.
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

// cut closes a stream without a word, which could take its time. Others may be reading
// from it, so it looks at nothing that they change.
func cut(nc net.Conn) {
	if p, ok := nc.(*prefixed); ok {
		nc = p.Conn
	}
	if s, ok := nc.(*tlsStream); ok {
		nc = s.raw
	}
	_ = nc.Close()
}
