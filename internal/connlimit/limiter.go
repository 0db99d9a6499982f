package mesh

import (
	"container/list"
	"net"
	"net/netip"
	"sync"
)

// maxStrangers bounds each set of strangers. memberReserve is the part of it that is reserved for
// the addresses of members.
const (
	maxStrangers  = 1024
	memberReserve = 128
)

// Strangers is a bounded set of streams from arbitrary peers, which may open too many of them. It
// accepts every new stream. At the limit it first closes another one: of the address with the most
// streams, the one that has been silent the longest. A flood from some addresses therefore
// displaces only its own streams, however fast they come again. A part of the limit is reserved for
// the addresses of members.
//
// There are two kinds of sets. NewStrangers is for streams whose peers have not identified
// themselves. NewGuests is for guests, which have done so. A guest may be in use, and a new guest
// is refused if accepting it would cost others their calls.
//
// A Strangers is safe for concurrent use.
//
// Invariant: all is the number of strangers in groups, at most limit. At most limit - reserve of
// them are from unknown addresses. A stranger is in the list of its address until Leave, or until
// it is closed to make room. Every group is in the heap of its kind and has at least one stranger.
type Strangers struct {
	what           string // what the streams are, for messages
	limit, reserve int

	mu        sync.Mutex
	member    func(netip.Addr) bool // may be nil
	groups    map[netip.Prefix]*strangerGroup
	unknown   crowd // groups of other addresses; the one to make room is first
	known     crowd // groups of members' addresses, likewise
	all       int
	ofMembers int    // number of streams from members' addresses
	clock     uint64 // counts arrivals and calls of Heard
	closed    bool
}

// Stranger is one stream in the set.
type Stranger struct {
	set   *Strangers
	nc    net.Conn
	inUse func() bool // nil: never in use
	group *strangerGroup
	place *list.Element // nil: no longer in the set
	heard uint64
	out   *CrowdedError // set when the stream is closed to make room
}

// NewStrangers returns an empty set for up to limit streams. A part of the limit is reserved for
// the addresses of members. member reports whether an address belongs to a member. It must not
// block. Nil means that no address does.
func NewStrangers(limit int, member func(netip.Addr) bool) *Strangers {
	return newStrangers("streams that have not said who they are", limit, min(memberReserve, limit/4), member)
}

// NewGuests returns an empty set for up to limit streams of peers that have identified themselves.
// what describes them in messages. If member is not nil, a sixteenth of the limit is reserved for
// members. See NewStrangers for member.
func NewGuests(what string, limit int, member func(netip.Addr) bool) *Strangers {
	reserve := 0
	if member != nil {
		reserve = limit / 16
	}
	return newStrangers(what, limit, reserve, member)
}

func newStrangers(what string, limit, reserve int, member func(netip.Addr) bool) *Strangers {
	return &Strangers{
		what: what, limit: limit, reserve: reserve, member: member, groups: make(map[netip.Prefix]*strangerGroup),
	}
}

func (s *Strangers) setMember(member func(netip.Addr) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.member = member
}

// Admit adds a stream, and closes another one if there are too many. It returns nil once the set is
// closed.
func (s *Strangers) Admit(nc net.Conn) *Stranger {
	p, _ := s.AdmitGuest(nc, nil)
	return p
}

// AdmitGuest is like Admit for a stream that may be in use. inUse reports whether it is, and must
// not block. To make room, AdmitGuest closes a stream that is not in use, if there is one. It
// closes a stream in use only if that stream's address still has at least as many streams
// afterwards as the new one's. Otherwise it returns a *CrowdedError. Once the set is closed, it
// returns ErrClosed.
func (s *Strangers) AdmitGuest(nc net.Conn, inUse func() bool) (*Stranger, error) {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil, ErrClosed
	}
	g := s.groupLocked(nc.RemoteAddr())
	var victim *Stranger
	if s.all >= s.limit || !g.known && s.all-s.ofMembers >= s.limit-s.reserve {
		victim = s.victimLocked()
		from := victim.group
		crowded := &CrowdedError{What: s.what, From: from.from, Count: from.list.Len(), All: s.all}
		if victim.used() && from.list.Len() <= g.list.Len()+1 {
			s.mu.Unlock()
			return nil, crowded
		}
		victim.out = crowded
		s.removeLocked(victim)
	}
	s.clock++
	p := &Stranger{set: s, nc: nc, inUse: inUse, group: g, heard: s.clock}
	s.groups[g.from] = g // needed if the victim was the last stream of this group
	p.place = g.list.PushBack(p)
	s.sortLocked(g)
	s.all++
	if g.known {
		s.ofMembers++
	}
	s.mu.Unlock()
	if victim != nil {
		cut(victim.nc)
	}
	return p, nil
}

func (s *Strangers) removeLocked(p *Stranger) {
	if p.place == nil {
		return
	}
	g := p.group
	g.list.Remove(p.place)
	p.place = nil
	s.all--
	if g.known {
		s.ofMembers--
	}
	s.sortLocked(g)
	if g.list.Len() == 0 {
		delete(s.groups, g.from)
	}
}

// Len returns the number of streams.
func (s *Strangers) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all
}

// Close closes all streams. No stream is admitted afterwards.
func (s *Strangers) Close() {
	s.mu.Lock()
	s.closed = true
	var open []net.Conn
	for _, g := range s.groups {
		for e := g.list.Front(); e != nil; e = e.Next() {
			open = append(open, e.Value.(*Stranger).nc)
		}
	}
	s.mu.Unlock()
	for _, nc := range open {
		_ = nc.Close()
	}
}

// Touch records that the peer has sent something or the stream was used.
func (p *Stranger) Touch() {
	s := p.set
	s.mu.Lock()
	defer s.mu.Unlock()
	s.touchLocked(p)
}

func (s *Strangers) touchLocked(p *Stranger) {
	if p.place == nil {
		return
	}
	s.clock++
	p.heard = s.clock
	p.group.list.MoveToBack(p.place)
	s.sortLocked(p.group)
}

// used reports whether closing the stream would cost its peer a call.
func (p *Stranger) used() bool { return p.inUse != nil && p.inUse() }

// Leave removes the stream from the set. Its error is that of Displaced.
func (p *Stranger) Leave() error {
	p.set.mu.Lock()
	defer p.set.mu.Unlock()
	p.set.removeLocked(p)
	return p.displacedLocked()
}

// Displaced returns a *CrowdedError if the stream was closed to make room.
func (p *Stranger) Displaced() error {
	p.set.mu.Lock()
	defer p.set.mu.Unlock()
	return p.displacedLocked()
}

func (p *Stranger) displacedLocked() error {
	if p.out == nil {
		return nil
	}
	return p.out
}
