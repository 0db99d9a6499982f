package roster

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/meshnode/meshnode/membership/member"
)

// How long departed members are remembered. Dead members are kept so that a partition heals even
// after hours. Members that left are kept so that their departure time can be reported.
const (
	DeadRetention = 24 * time.Hour
	leftRetention = 10 * time.Minute
	maxDeparted   = 4096 // beyond this many, the oldest departures are dropped
)

// watchers is how many live members watch the address of each other member, live or departed, for a
// restart. They are its successors in the circular order of names.
const watchers = 2

// departure is a member that has died or left.
type departure struct {
	member.Info      // Since is the time of the departure
	resolved    bool // Health is final; memberlist's callback does not say whether it died or left
	refutable   bool // it may still refute a report that it left; see AllowRefutation
}

// ResolveDepartures records which departed members died and which left. known holds memberlist's
// health for each name; members that memberlist has already forgotten count as dead. It returns the
// newly resolved members that left or were draining.
func (r *Roster) ResolveDepartures(known map[string]member.Health) (left []member.Info) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, p := range r.departed {
		h, ok := known[name]
		if p.resolved || p.refutable || ok && h != member.HealthDead && h != member.HealthLeft {
			continue
		}
		if ok {
			p.Health = h
		}
		p.resolved = true
		r.departed[name] = p
		if p.Health == member.HealthLeft || p.State == member.StateDraining {
			left = append(left, p.Info)
		}
	}
	return left
}

// Unresolved reports whether any departure still needs ResolveDepartures.
func (r *Roster) Unresolved() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.departed {
		if !p.resolved {
			return true
		}
	}
	return false
}

// AllowRefutation makes ResolveDepartures skip a member until EndRefutation is called, so that the
// member can refute a false report that it left. Call it right after Remove.
func (r *Roster) AllowRefutation(name string) { r.setRefutable(name, 0, true) }

// EndRefutation undoes AllowRefutation for the process with this boot id.
func (r *Roster) EndRefutation(name string, boot uint64) { r.setRefutable(name, boot, false) }

// setRefutable sets departure.refutable. Boot id 0 matches any process with this name.
func (r *Roster) setRefutable(name string, boot uint64, refutable bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p, ok := r.departed[name]; ok && (boot == 0 || p.Boot == boot) {
		p.refutable = refutable
		r.departed[name] = p
	}
}

// MayDrain reports whether the roster has this process, live or departed, and has not recorded it
// as left.
func (r *Roster) MayDrain(name string, boot uint64) bool {
	p := r.latest(name)
	return p.Boot == boot && p.Health != member.HealthLeft
}

// HasLeft reports whether the process has left, or was draining when it departed. Such a process
// may still answer requests for a while.
func (r *Roster) HasLeft(id member.Identity) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, ok := r.departed[id.Name]
	return ok && p.Boot == id.Boot && (p.Health == member.HealthLeft || p.State == member.StateDraining)
}

// Lost returns the members that died without draining, most recent first.
func (r *Roster) Lost() []member.Info {
	return r.departedWhere(func(p departure) bool {
		return p.Health == member.HealthDead && p.State != member.StateDraining
	})
}

// WatchedDeparted returns the departed members that self watches for a restart, most recent first.
// It omits those whose address now belongs to a live member.
func (r *Roster) WatchedDeparted(self string) []member.Info {
	return r.departedWhere(func(p departure) bool { return r.addrOf[p.Addr] == nil && r.followsLocked(self, p.Name) })
}

// departedWhere returns the departed members that match, most recent first. match runs under r.mu.
func (r *Roster) departedWhere(match func(departure) bool) (former []member.Info) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.departed {
		if match(p) {
			former = append(former, p.Info)
		}
	}
	slices.SortFunc(former, func(a, b member.Info) int {
		return cmp.Or(b.Since.Compare(a.Since), cmp.Compare(a.Name, b.Name))
	})
	return former
}

// WatchedLive returns the live members that self watches for a restart: its predecessors in the
// circular order of names.
func (r *Roster) WatchedLive(self string) []member.Info {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, _ := r.findLocked(self)
	var members []member.Info
	for i, n := 1, len(r.sorted); i <= min(watchers, n-1); i++ {
		members = append(members, *r.sorted[(at-i+n)%n])
	}
	return members
}

// followsLocked reports whether self is one of the watchers of name.
func (r *Roster) followsLocked(self, name string) bool {
	at := sort.Search(len(r.sorted), func(i int) bool { return r.sorted[i].Name > name })
	for i := range min(watchers, len(r.sorted)) {
		if r.sorted[(at+i)%len(r.sorted)].Name == self {
			return true
		}
	}
	return false
}

// Prune forgets departures that are older than their retention time, or in excess of maxDeparted.
func (r *Roster) Prune(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, p := range r.departed {
		keep := DeadRetention
		if p.Health == member.HealthLeft || p.State == member.StateDraining {
			keep = leftRetention
		}
		if now.Sub(p.Since) > keep {
			delete(r.departed, name)
		}
	}
	if excess := len(r.departed) - maxDeparted; excess > 0 {
		names := slices.SortedFunc(maps.Keys(r.departed), func(a, b string) int {
			return cmp.Or(r.departed[a].Since.Compare(r.departed[b].Since), strings.Compare(a, b))
		})
		for _, name := range names[:excess] {
			delete(r.departed, name)
		}
	}
}

// Forget drops the record of a departed member, so that this node stops reconnecting to it.
func (r *Roster) Forget(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.departed, name)
}
