package routing

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
)

// expectation applies Config.MinMembers only to a cluster that has never had that many owners.
// Otherwise a restarted node would wait for departed members, although the cluster runs without them.
type expectation struct {
	waived     atomic.Int64 // how many of MinMembers this node no longer waits for
	peakOwners atomic.Int64 // written under Router.viewMu
}

// MinMembers returns the number of members that this node waits for when it joins.
func (r *Router) MinMembers() int { return r.cfg.MinMembers - int(r.waived.Load()) }

// PeakOwners returns the highest number of owners that this node knows its cluster to have had.
func (r *Router) PeakOwners() int { return int(r.peakOwners.Load()) }

func (r *Router) notePeakLocked(owners int) { r.peakOwners.Store(int64(max(r.PeakOwners(), owners))) }

// ExpectOnly makes the node wait only for the current owners of a cluster that has had peak of them.
func (r *Router) ExpectOnly(owners, peak int) {
	r.viewMu.Lock()
	r.notePeakLocked(peak)
	r.waived.Store(int64(r.cfg.MinMembers - max(owners, 1)))
	r.viewMu.Unlock()
	r.rebuild()
}

// HasExpectedOwners reports whether v's table has at least the expected number of owners, including
// this node unless it is an observer or on standby.
func (r *Router) HasExpectedOwners(v *View) bool {
	m, _ := v.Members.Find(r.cfg.Name)
	if v.Table.Len() < r.expectedOwners(m.State) {
		return false
	}
	return member.OwnsNothing(m.State) || v.Table.Has(r.cfg.Name)
}

// expectedOwners returns how many members must own keys before this node is ready. That includes
// this node, if its state lets it own keys.
func (r *Router) expectedOwners(own membership.State) int {
	if member.OwnsNothing(own) {
		return max(r.MinMembers()-1, 1)
	}
	return r.MinMembers()
}

// DraftTables precomputes the tables that this node will have once it serves. Building a first
// table takes many times longer than updating one. Doing it after the announcement would delay
// calls for the keys that other members have already given up.
func (r *Router) DraftTables(own *member.Meta) {
	v := r.view.Load()
	owners := v.servingMembers()
	at, serves := slices.BinarySearchFunc(owners, r.cfg.Name, func(s serviceMember, name string) int { return strings.Compare(s.Name, name) })
	self, listed := v.Members.Find(r.cfg.Name)
	if serves || !listed || len(owners) < max(r.MinMembers()-1, 1) {
		return
	}
	self.Services = own.Services
	self.Demoted = own.Demoted
	self.Reasons = own.Reasons
	draft := r.placer.place(&v.placements, slices.Insert(owners, at, serviceMemberOf(&self, v.Members.Level())), v.limitedVersions())
	r.placer.computeOwners(&draft)
	r.placer.draft.Store(&draft)
}

// MarkJoined publishes a view in which this node has joined. It returns false if the node has to join
// again instead.
func (r *Router) MarkJoined() bool {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	if !r.cluster.Load().Joined() {
		return false
	}
	old := r.view.Load()
	next := *old
	next.Ready = r.mayServe(old)
	next.Joined = true
	next.Changed = make(chan struct{})
	r.publishLocked(old, &next)
	return true
}

// MarkJoining returns the node to joining: it publishes a view with an empty table that is neither
// joined nor ready. It returns false, and publishes nothing, if the node has not joined yet.
func (r *Router) MarkJoining() bool {
	r.viewMu.Lock()
	defer r.viewMu.Unlock()
	old := r.view.Load()
	if !old.Joined {
		return false
	}
	next := *old
	table, _ := old.Table.With(nil) // cannot fail for an empty table
	next.placements = placements{Placement: r.placer.withSets(&next, &Placement{Table: table})}
	next.Ready = false
	next.Joined = false
	next.Changed = make(chan struct{})
	r.noteChangesLocked(&next, old)
	r.publishLocked(old, &next)
	return true
}
