package connlimit

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// at is a stream from a given address.
type at struct {
	net.Conn
	from   netip.Addr
	closed bool
}

func (a *at) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(netip.AddrPortFrom(a.from, 1)) }
func (a *at) Close() error         { a.closed = true; return nil }

func from(text string) *at { return &at{from: netip.MustParseAddr(text)} }

// TestEvictionOrder checks that the least recently active connection of the address with the most
// connections is evicted. IPv6 addresses are grouped by /64, and IPv4 addresses individually, in
// either notation.
func TestEvictionOrder(t *testing.T) {
	for name, c := range map[string]struct {
		limit     int // without the part reserved for members
		come      []string
		heard     []int // indexes of those that have sent something since
		late      string
		displaced int
		says      string
	}{
		"of most":           {4, []string{"10.0.0.1", "10.0.0.2", "10.0.0.2", "10.0.0.3"}, nil, "10.0.0.1", 1, "2 of 4 unauthenticated connections are from 10.0.0.2"},
		"not the last":      {3, []string{"10.0.0.2", "10.0.0.1", "10.0.0.1"}, nil, "10.0.0.2", 1, "2 of 3 unauthenticated connections are from 10.0.0.1"},
		"of equals":         {3, []string{"10.0.0.2", "10.0.0.1", "10.0.0.3"}, nil, "10.0.0.4", 0, "1 of 3 unauthenticated connections are from 10.0.0.2"},
		"of equals, spoken": {3, []string{"10.0.0.2", "10.0.0.1", "10.0.0.3"}, []int{0}, "10.0.0.4", 1, "1 of 3 unauthenticated connections are from 10.0.0.1"},
		"silent":            {3, []string{"10.0.0.1", "10.0.0.1", "10.0.0.1"}, []int{0, 1}, "10.0.0.4", 2, "3 of 3 unauthenticated connections are from 10.0.0.1"},
		"its own":           {3, []string{"10.0.0.1", "10.0.0.1", "10.0.0.1"}, nil, "10.0.0.1", 0, "3 of 3 unauthenticated connections are from 10.0.0.1"},
		"IPv6 by network":   {4, []string{"10.0.0.1", "10.0.0.1", "fd00::1", "fd00::2"}, []int{0}, "fd00::3", 1, "2 of 4 unauthenticated connections are from 10.0.0.1"},
		"IPv6 together":     {3, []string{"10.0.0.1", "fd00::1", "fd00::2"}, nil, "10.0.0.1", 1, "2 of 3 unauthenticated connections are from fd00::/64"},
		"IPv4 in IPv6":      {3, []string{"10.0.0.1", "10.0.0.2", "::ffff:10.0.0.1"}, nil, "10.0.0.3", 0, "2 of 3 unauthenticated connections are from 10.0.0.1"},
	} {
		s := NewUnauthenticated(c.limit, nil)
		s.reserve = 0
		var streams []*at
		var pending []*Entry
		for _, addr := range c.come {
			streams = append(streams, from(addr))
			pending = append(pending, s.Add(streams[len(streams)-1]))
		}
		for _, i := range c.heard {
			pending[i].Touch()
		}
		late := from(c.late)
		p := s.Add(late)
		for i, nc := range streams {
			same(t, fmt.Sprintf("%s: %d closed", name, i), nc.closed, i == c.displaced)
			err := pending[i].Leave()
			same(t, fmt.Sprintf("%s: %d displaced", name, i), errors.Is(err, ErrEvicted), i == c.displaced)
			if err != nil && !strings.HasSuffix(err.Error(), c.says) {
				t.Errorf("%s: %v, want %s", name, err, c.says)
			}
		}
		same(t, name+": the late one", late.closed || p.Leave() != nil, false)
		same(t, name+": left", s.Len()+len(s.groups), 0)
	}
}

// TestMemberReserve checks that a flood cannot evict members from their reserve, and that they get
// no more than that.
func TestMemberReserve(t *testing.T) {
	s := NewUnauthenticated(8, func(a netip.Addr) bool { // 2 of them are reserved for members
		return a == netip.MustParseAddr("10.0.0.1") || a == netip.MustParseAddr("fd00::1")
	})
	members := []*at{from("10.0.0.1"), from("fd00::1")}
	for _, m := range members {
		s.Add(m)
	}
	flood := func(n int) (open int) {
		var all []*at
		for i := range n {
			all = append(all, from(fmt.Sprintf("fd00::%d", 2+i)), from(fmt.Sprintf("10.1.0.%d", i)))
			s.Add(all[len(all)-2])
			s.Add(all[len(all)-1])
		}
		for _, nc := range all {
			if !nc.closed {
				open++
			}
		}
		return open
	}
	same(t, "of the flood", flood(50), 6)
	same(t, "members closed", members[0].closed || members[1].closed, false)
	more := []*at{from("10.0.0.1"), from("10.0.0.1"), from("10.0.0.1")}
	for _, m := range more {
		s.Add(m)
	}
	same(t, "at the bound", s.Len(), 8)
	same(t, "the latest", more[2].closed, false)
	flood(50)
	same(t, "members that stay", s.fromMembers >= s.reserve, true)
	same(t, "all", s.Len(), 8)
	s.Close()
	same(t, "admitted after Close", s.Add(from("10.0.0.1")), nil)
}

// nextVictim finds the entry to evict by a linear scan.
func nextVictim(s *Limiter) (first *Entry) {
	limit := 0
	for _, g := range s.groups {
		if g.member && (s.total < s.limit || s.fromMembers <= s.reserve) {
			continue
		}
		if p, n := g.first(), g.list.Len(); n > limit || n == limit && p.lastActive < first.lastActive {
			first, limit = p, n
		}
	}
	return first
}

// For any sequence of operations, the limits hold, Add never fails, and nothing leaks.
func TestLimiterProperties(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		limit := rapid.IntRange(4, 20).Draw(t, "limit")
		s := NewUnauthenticated(limit, func(a netip.Addr) bool { return a.AsSlice()[len(a.AsSlice())-1] == 1 })
		var in []*Entry
		addr := func() netip.Addr {
			if rapid.Bool().Draw(t, "six") {
				return netip.AddrFrom16([16]byte{0: 0xfd, 7: rapid.Byte().Draw(t, "net") % 3, 15: rapid.Byte().Draw(t, "host") % 3})
			}
			return netip.AddrFrom4([4]byte{10, 0, 0, rapid.Byte().Draw(t, "host") % 5})
		}
		for range rapid.IntRange(1, 100).Draw(t, "steps") {
			switch rapid.IntRange(0, 9).Draw(t, "what") {
			case 0, 1:
				if len(in) > 0 {
					i := rapid.IntRange(0, len(in)-1).Draw(t, "who")
					if err := in[i].Leave(); (err != nil) != in[i].nc.(*at).closed {
						t.Fatalf("left with %v", err)
					}
					in = append(in[:i], in[i+1:]...)
				}
			case 2:
				if len(in) > 0 {
					in[rapid.IntRange(0, len(in)-1).Draw(t, "who")].Touch()
				}
			default:
				p := s.Add(&at{from: addr()})
				if p == nil || p.nc.(*at).closed {
					t.Fatal("turned remoteNetwork")
				}
				in = append(in, p)
			}
			open, known := 0, 0
			for _, p := range in {
				if !p.nc.(*at).closed {
					open++
					if p.group.member {
						known++
					}
				}
			}
			if first := nextVictim(s); first != nil && first != s.firstLocked() {
				t.Fatalf("%v is to go, not %v", s.firstLocked().nc.RemoteAddr(), first.nc.RemoteAddr())
			}
			if s.Len() != open || s.fromMembers != known || open > limit {
				t.Fatalf("%d of %d pending, %d of %d of members, limit %d", s.Len(), open, s.fromMembers, known, limit)
			}
		}
		for _, p := range in {
			_ = p.Leave()
		}
		if s.Len() != 0 || s.fromMembers != 0 || len(s.groups) != 0 {
			t.Fatalf("%d pending are left in %d groups", s.Len(), len(s.groups))
		}
	})
}

// same fails the test unless got equals want.
func same[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}
