package routing

import (
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/membership"
)

const (
	// maxEvents is how many events a node remembers.
	maxEvents = 256
	// coalesceSpan is for how long the takeovers or merges for one member are one event.
	coalesceSpan = time.Second
	// coalesceDepth is how many of the latest events are searched for that one. It bounds what a
	// takeover costs while several owners are gone.
	coalesceDepth = 8
)

// journal remembers the latest events of a node, so that somebody who looks later can see them.
//
// Invariant: list is sorted by Seq and has at most maxEvents.
type journal struct {
	mu      sync.Mutex
	ids, at uint64 // the latest ID and Seq
	list    []admin.Event
}

// add remembers an event.
func (j *journal) add(e admin.Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.ids++
	e.ID, e.At = j.ids, time.Now()
	j.appendLocked(e)
}

func (j *journal) appendLocked(e admin.Event) {
	j.at++
	e.Seq = j.at
	j.list = append(j.list[max(len(j.list)-maxEvents+1, 0):], e)
}

// RecordTakeover counts a call that the node has served in place of owner.
func (r *Router) RecordTakeover(owner string) { r.journal.count(admin.EventTakeover, owner, 0) }

// RecordMerge counts a merged partition. It reports whether that has started a new event.
func (r *Router) RecordMerge(from string, conflicts int) bool {
	return r.journal.count(admin.EventMerged, from, conflicts)
}

// Events returns the events whose Seq is greater than after.
func (r *Router) Events(after uint64) []admin.Event { return r.journal.since(after) }

// count adds to a recent event of the same kind and member. Otherwise it adds one and returns true.
func (j *journal) count(kind, member string, conflicts int) bool {
	now := time.Now()
	j.mu.Lock()
	defer j.mu.Unlock()
	for i := len(j.list) - 1; i >= max(len(j.list)-coalesceDepth, 0); i-- {
		if e := j.list[i]; e.Kind == kind && e.Member == member && now.Sub(e.At) < coalesceSpan {
			e.Count, e.Conflicts = e.Count+1, e.Conflicts+conflicts
			j.list = slices.Delete(j.list, i, i+1)
			j.appendLocked(e)
			return false
		}
	}
	j.ids++
	j.appendLocked(admin.Event{ID: j.ids, At: now, Kind: kind, Member: member, Count: 1, Conflicts: conflicts})
	return true
}

// members remembers which processes are gone or back. Both lists are sorted by name.
func (j *journal) members(old, next []membership.Member) {
	DiffMembers(old, next, func(was, now *membership.Member) {
		switch {
		case was != nil && (now == nil || now.Boot != was.Boot):
			kind := admin.EventCrashed
			if was.State == membership.StateDraining {
				kind = admin.EventLeft
			}
			j.add(admin.Event{Kind: kind, Member: was.Name, Boot: FormatBoot(was.Boot)})
		case was == nil && j.hasCrashed(FormatBoot(now.Boot)):
			j.add(admin.Event{Kind: admin.EventReturned, Member: now.Name, Boot: FormatBoot(now.Boot)})
		}
	})
}

// hasCrashed reports whether a process was found dead, and has not returned.
func (j *journal) hasCrashed(boot string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range slices.Backward(j.list) {
		if e.Boot == boot && e.Kind != admin.EventSuspected {
			return e.Kind == admin.EventCrashed
		}
	}
	return false
}

// since returns the events behind a Seq. The slice is the caller's.
func (j *journal) since(seq uint64) []admin.Event {
	j.mu.Lock()
	defer j.mu.Unlock()
	at, _ := slices.BinarySearchFunc(j.list, seq+1, func(e admin.Event, seq uint64) int {
		if e.Seq < seq {
			return -1
		}
		return 1
	})
	return slices.Clone(j.list[at:])
}

// onSuspect remembers that a member did not answer a probe of gossip.
func (r *Router) onSuspect(name string) {
	if p := r.view.Load().Peers[name]; p != nil { // else it is known to be gone
		r.journal.add(admin.Event{Kind: admin.EventSuspected, Member: name, Boot: FormatBoot(p.boot)})
	}
}
