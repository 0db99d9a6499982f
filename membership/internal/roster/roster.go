// Package roster is a node's record of the cluster's members: the live ones, those that have
// departed (died or left), and tombstones for processes that must not return. It does no I/O and
// has no clock. Its types are safe for concurrent use.
package roster

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership/member"
)

// Roster mirrors memberlist's member list, and can be read without taking memberlist's locks.
//
// Invariant: sorted holds the same members as live, ordered by name. Members are replaced, never
// modified in place. digest is the sum of the digests of the live members.
type Roster struct {
	mu       sync.Mutex
	live     map[string]*member.Info
	sorted   []*member.Info
	addrOf   map[netip.AddrPort]*member.Info // the live members by address, the latest one if shared
	departed map[string]departure
	digest   uint64
}

func New() *Roster {
	return &Roster{live: map[string]*member.Info{}, addrOf: map[netip.AddrPort]*member.Info{}, departed: map[string]departure{}}
}

// Set adds or updates a live member. It reports whether this same process had departed before.
func (r *Roster) Set(m member.Info, now time.Time) (back bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m.Since = now
	at, ok := r.findLocked(m.Name)
	if !ok {
		r.sorted = slices.Insert(r.sorted, at, &m)
	} else {
		if old := r.sorted[at]; old.Boot == m.Boot {
			m.Since = old.Since
		}
		r.digest -= memberDigest(r.sorted[at])
		r.vacateLocked(r.sorted[at])
		r.sorted[at] = &m
	}
	r.digest += memberDigest(&m)
	r.live[m.Name] = &m
	r.addrOf[m.Addr] = &m
	back = r.departed[m.Name].Boot == m.Boot
	delete(r.departed, m.Name)
	return back
}

// findLocked returns the index of a name in sorted, or the index at which to insert it.
func (r *Roster) findLocked(name string) (at int, ok bool) {
	return slices.BinarySearchFunc(r.sorted, name, func(m *member.Info, name string) int { return strings.Compare(m.Name, name) })
}

// Remove moves a live member to the departed ones. It counts as dead until ResolveDepartures finds
// that it left.
func (r *Roster) Remove(name string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.findLocked(name)
	if !ok {
		return
	}
	m := *r.sorted[at]
	r.digest -= memberDigest(&m)
	r.vacateLocked(r.sorted[at])
	r.sorted = slices.Delete(r.sorted, at, at+1)
	delete(r.live, name)
	m.Since = now
	m.Health = member.HealthDead
	r.departed[name] = departure{Info: m}
}

// vacateLocked removes m from the address index, unless another member has taken the address.
func (r *Roster) vacateLocked(m *member.Info) {
	if r.addrOf[m.Addr] == m {
		delete(r.addrOf, m.Addr)
	}
}

func (r *Roster) At(addr netip.AddrPort) (member.Info, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m := r.addrOf[addr]; m != nil {
		return *m, true
	}
	return member.Info{}, false
}

// Snapshot returns the live members sorted by name, and the value for Snapshot.Digest.
func (r *Roster) Snapshot() (members []member.Info, digest uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	members = make([]member.Info, len(r.sorted))
	for i, m := range r.sorted {
		members[i] = *m
	}
	return members, r.digest
}

// Members returns the live members sorted by name.
func (r *Roster) Members() []member.Info {
	members, _ := r.Snapshot()
	return members
}

func (r *Roster) Get(name string) (member.Info, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, ok := r.live[name]; ok {
		return *m, true
	}
	return member.Info{}, false
}

// latest returns the latest member of this name, live or departed, or the zero Member.
func (r *Roster) latest(name string) member.Info {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, ok := r.live[name]; ok {
		return *m
	}
	return r.departed[name].Info
}

// Others returns the number of live members other than self.
func (r *Roster) Others(self string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := len(r.live)
	if _, ok := r.live[self]; ok {
		n--
	}
	return n
}

// Peers returns the sorted names of the live members other than self. oldest reports whether none
// of them started before the process with this boot id.
func (r *Roster) Peers(self string, boot uint64) (others []string, oldest bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	oldest = true
	for _, m := range r.sorted {
		if m.Name != self {
			others = append(others, m.Name)
			oldest = oldest && boot <= m.Boot
		}
	}
	return others, oldest
}

// HasHost reports whether a live member has this IP address.
func (r *Roster) HasHost(addr netip.Addr) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.sorted, func(m *member.Info) bool { return m.Addr.Addr() == addr })
}

func (r *Roster) Addrs() map[netip.AddrPort]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	set := make(map[netip.AddrPort]bool, len(r.live))
	for _, m := range r.live {
		set[m.Addr] = true
	}
	return set
}

// KnowsName reports whether the roster has a member with this name, live or departed.
func (r *Roster) KnowsName(name string) bool { return r.latest(name).Name != "" }

// KnowsBoot reports whether the latest member of this name, live or departed, is the process with
// this boot id.
func (r *Roster) KnowsBoot(name string, boot uint64) bool { return r.latest(name).Boot == boot }

// Since returns Member.Since of the latest member of this name, live or departed.
func (r *Roster) Since(name string) time.Time { return r.latest(name).Since }

// HadOthers reports whether the roster has any member other than self, live or departed.
func (r *Roster) HadOthers(self string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.live[self]; len(r.live) > 1 || len(r.live) == 1 && !ok {
		return true
	}
	return len(r.departed) > 0
}

// Sample returns up to n random live members other than self.
func (r *Roster) Sample(rnd *rand.Rand, n int, self string) []member.Info {
	others := slices.DeleteFunc(r.Members(), func(m member.Info) bool { return m.Name == self })
	rnd.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	return others[:min(len(others), n)]
}

// fnvOffset and fnvPrime are the constants of 64-bit FNV-1a.
const (
	fnvOffset = 14695981039346656037
	fnvPrime  = 1099511628211
)

// memberDigest hashes a member's name, address and metadata, except the fields that member.Snapshot.Digest names. It omits
// fields that depend on the observer, such as Health.
func memberDigest(m *member.Info) uint64 {
	h := uint64(fnvOffset)
	for _, text := range [...]string{m.Name, m.Zone, string(m.Services)} {
		for i := range len(text) {
			h = (h ^ uint64(text[i])) * fnvPrime
		}
		h = (h ^ 0xff) * fnvPrime // terminator; UTF-8 text never contains this byte
	}
	addr := m.Addr.Addr().As16()
	for _, b := range addr {
		h = (h ^ uint64(b)) * fnvPrime
	}
	numbers := [...]uint64{
		uint64(m.Addr.Port()), math.Float64bits(m.Weight), uint64(m.State), m.Boot, uint64(m.Protocol),
		uint64(m.Params.Partitions), uint64(m.Params.SlackPermille),
	}
	for _, n := range numbers {
		h = (h ^ n) * fnvPrime
		h ^= h >> 32 // multiplication only propagates to higher bits
	}
	return h
}
