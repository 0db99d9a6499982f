package node

import (
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
)

// The kinds of events.
const (
	EventSuspected = "suspected" // a member did not answer; it may yet do so
	EventCrashed   = "crashed"   // a member was found dead
	EventLeft      = "left"      // a member has left gracefully
	EventReturned  = "returned"  // a member that was found dead is back, and was never restarted
	EventMoved     = "moved"     // partitions have new owners
	EventTakeover  = "takeover"  // the node served calls in the place of an owner that is gone
	EventMerged    = "merged"    // the node merged a member's copies of partitions into its own
)

// Event is something that a node has noticed.
type Event struct {
	ID  uint64 `json:"id"`  // counts the events of the node's process, from 1
	Seq uint64 `json:"seq"` // grows with every event, and when the Count of one grows
	// At is when it happened, by the node's clock. Of a takeover or merge, it is the first.
	At        time.Time    `json:"at"`
	Kind      string       `json:"kind"`                // one of those above
	Member    string       `json:"member,omitempty"`    // that the event is about
	Boot      string       `json:"boot,omitempty"`      // boot id of its process, 16 hex digits; empty: unknown
	Count     int          `json:"count,omitempty"`     // calls that were taken over, or partitions that were merged
	Conflicts int          `json:"conflicts,omitempty"` // keys that had changed in both merged copies
	Change    *TableChange `json:"change,omitempty"`    // what moved
}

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
	list    []Event
}

// add remembers an event.
func (j *journal) add(e Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.ids++
	e.ID, e.At = j.ids, time.Now()
	j.appendLocked(e)
}

func (j *journal) appendLocked(e Event) {
	j.at++
	e.Seq = j.at
	j.list = append(j.list[max(len(j.list)-maxEvents+1, 0):], e)
}

// takeover counts a call that the node served in the place of owner.
func (j *journal) takeover(owner string) { j.count(EventTakeover, owner, 0) }

// merged counts a partition that was merged. It reports whether that began a new event.
func (j *journal) merged(from string, conflicts int) bool {
	return j.count(EventMerged, from, conflicts)
}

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
	j.appendLocked(Event{ID: j.ids, At: now, Kind: kind, Member: member, Count: 1, Conflicts: conflicts})
	return true
}

// members remembers which processes are gone or back. Both lists are sorted by name.
func (j *journal) members(old, next []membership.Member) {
	eachChange(old, next, func(was, now *membership.Member) {
		switch {
		case was != nil && (now == nil || now.Boot != was.Boot):
			kind := EventCrashed
			if was.State == membership.StateDraining {
				kind = EventLeft
			}
			j.add(Event{Kind: kind, Member: was.Name, Boot: bootText(was.Boot)})
		case was == nil && j.hasCrashed(bootText(now.Boot)):
			j.add(Event{Kind: EventReturned, Member: now.Name, Boot: bootText(now.Boot)})
		}
	})
}

// hasCrashed reports whether a process was found dead, and has not returned.
func (j *journal) hasCrashed(boot string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range slices.Backward(j.list) {
		if e.Boot == boot && e.Kind != EventSuspected {
			return e.Kind == EventCrashed
		}
	}
	return false
}

// since returns the events behind a Seq. The slice is the caller's.
func (j *journal) since(seq uint64) []Event {
	j.mu.Lock()
	defer j.mu.Unlock()
	at, _ := slices.BinarySearchFunc(j.list, seq+1, func(e Event, seq uint64) int {
		if e.Seq < seq {
			return -1
		}
		return 1
	})
	return slices.Clone(j.list[at:])
}

// onSuspect remembers that a member did not answer a probe of gossip.
func (r *routing) onSuspect(name string) {
	if p := r.view.Load().peers[name]; p != nil { // else it is known to be gone
		r.journal.add(Event{Kind: EventSuspected, Member: name, Boot: bootText(p.boot)})
	}
}
