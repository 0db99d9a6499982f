package routing

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/membership/member"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/membership"
)

const (
	// maxEvents is the capacity of the journal.
	maxEvents = 256
	// coalesceSpan is the window in which takeovers or merges for one member share one event.
	coalesceSpan = time.Second
	// coalesceDepth is how many recent events are searched for one to coalesce with. It bounds the
	// cost of recording a takeover while several owners are down.
	coalesceDepth = 8
)

// journal is a bounded log of a node's recent events, for the admin API.
//
// Invariant: list is sorted by Seq and has at most maxEvents entries.
type journal struct {
	mu              sync.Mutex
	lastID, lastSeq uint64
	list            []adminrpc.Event
}

// add assigns e an ID and a timestamp, and appends it.
func (j *journal) add(e adminrpc.Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lastID++
	e.ID, e.At = j.lastID, time.Now()
	j.appendLocked(e)
}

func (j *journal) appendLocked(e adminrpc.Event) {
	j.lastSeq++
	e.Seq = j.lastSeq
	j.list = append(j.list[max(len(j.list)-maxEvents+1, 0):], e)
}

// RecordTakeover counts a call that the node has served in place of owner.
func (r *Router) RecordTakeover(owner string) { r.journal.count(adminrpc.EventTakeover, owner, 0) }

// RecordMerge counts a partition merged from the member from, with conflicts conflicting keys. It
// returns false if the merge was coalesced into a recent event.
func (r *Router) RecordMerge(from string, conflicts int) bool {
	return r.journal.count(adminrpc.EventMerged, from, conflicts)
}

// Events returns the events whose Seq is greater than after.
func (r *Router) Events(after uint64) []adminrpc.Event { return r.journal.since(after) }

// count increments a recent event of the same kind and member. If there is none, it appends a new
// event and returns true.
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
	j.lastID++
	j.appendLocked(adminrpc.Event{ID: j.lastID, At: now, Kind: kind, Member: member, Count: 1, Conflicts: conflicts})
	return true
}

// recordMembers adds an event for each member that has left, crashed, or returned after being
// declared dead. Both lists are sorted by name.
func (j *journal) recordMembers(old, next []member.Info) {
	DiffMembers(old, next, func(was, now *member.Info) {
		switch {
		case was != nil && (now == nil || now.Boot != was.Boot):
			kind := adminrpc.EventCrashed
			if was.State == membership.StateDraining {
				kind = adminrpc.EventLeft
			}
			j.add(adminrpc.Event{Kind: kind, Member: was.Name, Boot: FormatBoot(was.Boot)})
		case was == nil && j.hasCrashed(FormatBoot(now.Boot)):
			j.add(adminrpc.Event{Kind: adminrpc.EventReturned, Member: now.Name, Boot: FormatBoot(now.Boot)})
		}
	})
}

// hasCrashed reports whether the process with this boot id was declared dead and has not returned.
func (j *journal) hasCrashed(boot string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range slices.Backward(j.list) {
		if e.Boot == boot && e.Kind != adminrpc.EventSuspected {
			return e.Kind == adminrpc.EventCrashed
		}
	}
	return false
}

// since returns a copy of the events whose Seq is greater than seq.
func (j *journal) since(seq uint64) []adminrpc.Event {
	j.mu.Lock()
	defer j.mu.Unlock()
	at, _ := slices.BinarySearchFunc(j.list, seq+1, func(e adminrpc.Event, seq uint64) int { return cmp.Compare(e.Seq, seq) })
	return slices.Clone(j.list[at:])
}

func (r *Router) onSuspect(name string) {
	if p := r.view.Load().Peers[name]; p != nil { // otherwise it has already been removed
		r.journal.add(adminrpc.Event{Kind: adminrpc.EventSuspected, Member: name, Boot: FormatBoot(p.boot)})
	}
}
