package membership

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// How long members that are gone are remembered. The dead are remembered so that a partition that
// lasts hours still heals. Members that left are remembered so that Members can say when.
const (
	rememberDead = 24 * time.Hour
	rememberLeft = 10 * time.Minute
	rememberMost = 4096 // members that are gone; beyond it, those that ended first are dropped
)

// past is a member that is no longer live.
type past struct {
	Member         // Since is the time of its end
	resolved  bool // Health is final; memberlist's callback does not say whether it died or left
	refutable bool // gossip may say that it left, but it had no chance to refute that yet
}

// roster is a copy of memberlist's member list, made by its callbacks. It can be read without
// memberlist's locks.
//
// Invariant: sorted has the same members as live, by name. A Member that a pointer leads to never
// changes. digest is the sum of the digests of the members in live.
type roster struct {
	mu     sync.Mutex
	live   map[string]*Member
	sorted []*Member
	addrOf map[netip.AddrPort]*Member // the live members by address, the latest one if shared
	past   map[string]past
	digest uint64
}

func newRoster() *roster {
	return &roster{live: map[string]*Member{}, addrOf: map[netip.AddrPort]*Member{}, past: map[string]past{}}
}

// toMember converts memberlist's node to a Member. Metadata that cannot be decoded never gets here,
// as NotifyAlive refuses it.
func toMember(n *memberlist.Node) (Member, error) {
	meta, err := decodeMeta(n.Meta)
	if err != nil {
		return Member{}, err
	}
	return newMember(n.Name, nodeAddr(n), meta), nil
}

func newMember(name string, addr netip.AddrPort, meta Meta) Member {
	return Member{
		Name: name, Addr: addr, Zone: meta.Zone, Weight: meta.Weight, State: meta.State,
		Boot: meta.Boot, Protocol: meta.Protocol, Params: meta.Params, Services: meta.Services, AppUnhealthy: meta.AppUnhealthy,
	}
}

func nodeAddr(n *memberlist.Node) netip.AddrPort {
	ip, _ := netip.AddrFromSlice(n.Addr)
	return netip.AddrPortFrom(ip.Unmap(), n.Port)
}

// set records a live member that is new or has changed its metadata or address. It reports whether
// this process was gone before.
func (r *roster) set(m Member, now time.Time) (back bool) {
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
		r.digest -= r.sorted[at].digest()
		r.vacateLocked(r.sorted[at])
		r.sorted[at] = &m
	}
	r.digest += m.digest()
	r.live[m.Name], r.addrOf[m.Addr] = &m, &m
	back = r.past[m.Name].Boot == m.Boot
	delete(r.past, m.Name)
	return back
}

// findLocked returns the index of a name in sorted, or the index at which to insert it.
func (r *roster) findLocked(name string) (at int, ok bool) {
	return slices.BinarySearchFunc(r.sorted, name, func(m *Member, name string) int { return strings.Compare(m.Name, name) })
}

// end records that a member is dead or left. memberlist does not say which.
func (r *roster) end(name string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.findLocked(name)
	if !ok {
		return
	}
	m := *r.sorted[at]
	r.digest -= m.digest()
	r.vacateLocked(r.sorted[at])
	r.sorted = slices.Delete(r.sorted, at, at+1)
	delete(r.live, name)
	m.Since, m.Health = now, HealthDead
	r.past[name] = past{Member: m}
}

// vacateLocked frees the address of a member that is no longer there. The caller holds mu.
func (r *roster) vacateLocked(m *Member) {
	if r.addrOf[m.Addr] == m {
		delete(r.addrOf, m.Addr)
	}
}

// at returns the live member at an address.
func (r *roster) at(addr netip.AddrPort) (Member, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m := r.addrOf[addr]; m != nil {
		return *m, true
	}
	return Member{}, false
}

// snapshot returns the live members sorted by name, and the value for Snapshot.Digest.
func (r *roster) snapshot() (members []Member, digest uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	members = make([]Member, len(r.sorted))
	for i, m := range r.sorted {
		members[i] = *m
	}
	return members, r.digest
}

// members returns the live members sorted by name.
func (r *roster) members() []Member {
	members, _ := r.snapshot()
	return members
}

// get returns the live member with this name.
func (r *roster) get(name string) (Member, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, ok := r.live[name]; ok {
		return *m, true
	}
	return Member{}, false
}

// knows reports whether the roster has a member, live or gone, with exactly this boot id and state.
func (r *roster) knows(name string, meta Meta) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.live[name]
	if m == nil {
		gone := r.past[name].Member
		m = &gone
	}
	return m.Boot == meta.Boot && m.State == meta.State
}

// others returns the number of live members other than self.
func (r *roster) others(self string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := len(r.live)
	if _, ok := r.live[self]; ok {
		n--
	}
	return n
}

// group returns the sorted names of the live members other than self. oldest reports whether none
// of them started before the process with this boot id.
func (r *roster) group(self string, boot uint64) (others []string, oldest bool) {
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

// livesAt reports whether a live member has this address.
func (r *roster) livesAt(addr netip.Addr) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range r.live {
		if m.Addr.Addr() == addr {
			return true
		}
	}
	return false
}

// addrs returns the addresses of the live members.
func (r *roster) addrs() map[netip.AddrPort]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	set := make(map[netip.AddrPort]bool, len(r.live))
	for _, m := range r.live {
		set[m.Addr] = true
	}
	return set
}

// knowsName reports whether a member of this name is live, or was.
func (r *roster) knowsName(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.live[name]; ok {
		return true
	}
	_, ok := r.past[name]
	return ok
}

// knowsBoot reports whether the latest member of this name, live or gone, is the process with this
// boot id.
func (r *roster) knowsBoot(name string, boot uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, ok := r.live[name]; ok {
		return m.Boot == boot
	}
	return r.past[name].Boot == boot
}

// since returns Member.Since of the latest member of this name, live or gone.
func (r *roster) since(name string) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m, ok := r.live[name]; ok {
		return m.Since
	}
	return r.past[name].Since
}

// resolveEnds records which of the members that are gone died and which left, according to
// memberlist's states. It returns those that left or had begun to. Members that memberlist has
// forgotten already count as dead.
func (r *roster) resolveEnds(states []nodeState) (left []Member) {
	known := make(map[string]Health, len(states))
	for i := range states {
		known[states[i].Name] = states[i].Health
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, p := range r.past {
		h, ok := known[name]
		if p.resolved || p.refutable || ok && h != HealthDead && h != HealthLeft {
			continue
		}
		if ok {
			p.Health = h
		}
		p.resolved = true
		r.past[name] = p
		if p.Health == HealthLeft || p.State == StateDraining {
			left = append(left, p.Member)
		}
	}
	return left
}

// prune forgets the members whose end is long ago.
func (r *roster) prune(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, p := range r.past {
		keep := rememberDead
		if p.Health == HealthLeft || p.State == StateDraining {
			keep = rememberLeft
		}
		if now.Sub(p.Since) > keep {
			delete(r.past, name)
		}
	}
	if excess := len(r.past) - rememberMost; excess > 0 {
		names := slices.Collect(maps.Keys(r.past))
		slices.SortFunc(names, func(a, b string) int {
			return cmp.Or(r.past[a].Since.Compare(r.past[b].Since), strings.Compare(a, b))
		})
		for _, name := range names[:excess] {
			delete(r.past, name)
		}
	}
}

// unresolved reports whether resolveEnds has work to do.
func (r *roster) unresolved() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.past {
		if !p.resolved {
			return true
		}
	}
	return false
}

// lost returns the members that ended unannounced, those lost last first.
func (r *roster) lost() []Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	var lost []Member
	for _, p := range r.past {
		if p.Health == HealthDead && p.State != StateDraining {
			lost = append(lost, p.Member)
		}
	}
	slices.SortFunc(lost, func(a, b Member) int { return cmp.Or(b.Since.Compare(a.Since), strings.Compare(a.Name, b.Name)) })
	return lost
}

// forget drops a member that is gone for good.
func (r *roster) forget(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.past, name)
}
