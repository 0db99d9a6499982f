// Package journal records what a node has observed, for operators: membership events, takeovers, merges and
// changes of its tables. No routing decision depends on the journal.
package journal

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/control/simhook"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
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

// Journal is a bounded log. It is safe for concurrent use.
//
// Invariant: list is sorted by Seq and has at most maxEvents entries.
type Journal struct {
	Name  string         // of this node
	Hooks *simhook.Hooks // nil outside the simulator
	Log   zerolog.Logger

	mu              sync.Mutex
	lastID, lastSeq uint64
	list            []adminrpc.Event
	history         []adminrpc.TableChange // oldest first
	departures      []departure            // oldest first
	exits           []member.Identity      // the latest maxDepartures processes whose exit is proved
}

// add assigns e an ID and a timestamp, and appends it.
func (j *Journal) add(e adminrpc.Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lastID++
	e.ID = j.lastID
	e.At = time.Now()
	j.appendLocked(e)
}

func (j *Journal) appendLocked(e adminrpc.Event) {
	j.lastSeq++
	e.Seq = j.lastSeq
	j.list = append(j.list[max(len(j.list)-maxEvents+1, 0):], e)
}

// RecordTakeover counts a call that the node has served in place of owner.
func (j *Journal) RecordTakeover(owner string) { j.count(adminrpc.EventTakeover, owner, 0) }

// RecordMerge counts a partition merged from the member from, with conflicts conflicting keys. It
// returns false if the merge was coalesced into a recent event.
func (j *Journal) RecordMerge(from string, conflicts int) bool {
	return j.count(adminrpc.EventMerged, from, conflicts)
}

// count increments a recent event of the same kind and member. If there is none, it appends a new
// event and returns true.
func (j *Journal) count(kind, name string, conflicts int) bool {
	now := time.Now()
	j.mu.Lock()
	defer j.mu.Unlock()
	for i := len(j.list) - 1; i >= max(len(j.list)-coalesceDepth, 0); i-- {
		if e := j.list[i]; e.Kind == kind && e.Member == name && now.Sub(e.At) < coalesceSpan {
			e.Count++
			e.Conflicts += conflicts
			j.list = slices.Delete(j.list, i, i+1)
			j.appendLocked(e)
			return false
		}
	}
	j.lastID++
	j.appendLocked(adminrpc.Event{ID: j.lastID, At: now, Kind: kind, Member: name, Count: 1, Conflicts: conflicts})
	return true
}

// RecordMembers adds an event for each member that has left, crashed, or returned after being
// declared dead. Both lists are sorted by name.
func (j *Journal) RecordMembers(old, next []member.Info) {
	member.Diff(old, next, func(was, now *member.Info) {
		departed := was != nil && (now == nil || now.Boot != was.Boot)
		if departed {
			j.mu.Lock()
			j.departures = append(j.departures[max(len(j.departures)-maxDepartures+1, 0):], departure{was.Name, was.State != membership.StateDraining})
			j.mu.Unlock()
		}
		switch {
		case !j.Hooks.Accounts():
		case departed:
			kind := adminrpc.EventCrashed
			if was.State == membership.StateDraining {
				kind = adminrpc.EventLeft
			}
			if !j.HasExited(member.Identity{Name: was.Name, Boot: was.Boot}) { // Otherwise RecordExit has added it.
				j.add(adminrpc.Event{Kind: kind, Member: was.Name, Boot: member.FormatBoot(was.Boot)})
			}
		case was == nil && j.HasExited(member.Identity{Name: now.Name, Boot: now.Boot}):
			j.RecordExit(member.Identity{Name: now.Name, Boot: now.Boot}, false)
		case was == nil && j.hasCrashed(member.FormatBoot(now.Boot)):
			j.add(adminrpc.Event{Kind: adminrpc.EventReturned, Member: now.Name, Boot: member.FormatBoot(now.Boot)})
		}
	})
}

// RecordExit records the proof of a process's exit, or that the process is alive after all.
func (j *Journal) RecordExit(process member.Identity, hasExited bool) {
	event := adminrpc.Event{Kind: adminrpc.EventReturned, Member: process.Name, Boot: member.FormatBoot(process.Boot)}
	j.mu.Lock()
	j.exits = slices.DeleteFunc(j.exits, func(one member.Identity) bool { return one == process })
	if hasExited {
		j.exits = append(j.exits[max(len(j.exits)-maxDepartures+1, 0):], process)
		event.Kind = adminrpc.EventCrashed
		event.Proved = true
	}
	j.mu.Unlock()
	j.add(event)
}

// HasExited reports whether the exit of a process was proved recently.
func (j *Journal) HasExited(process member.Identity) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Contains(j.exits, process)
}

// hasCrashed reports whether the process with this boot id was declared dead and has not returned.
func (j *Journal) hasCrashed(boot string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range slices.Backward(j.list) {
		if e.Boot == boot && e.Kind != adminrpc.EventSuspected {
			return e.Kind == adminrpc.EventCrashed
		}
	}
	return false
}

// Events returns a copy of the events whose Seq is greater than seq.
func (j *Journal) Events(seq uint64) []adminrpc.Event {
	j.mu.Lock()
	defer j.mu.Unlock()
	at, _ := slices.BinarySearchFunc(j.list, seq+1, func(e adminrpc.Event, seq uint64) int { return cmp.Compare(e.Seq, seq) })
	return slices.Clone(j.list[at:])
}

func (j *Journal) RecordSuspicion(name string, boot uint64) {
	j.add(adminrpc.Event{Kind: adminrpc.EventSuspected, Member: name, Boot: member.FormatBoot(boot)})
}
