// Package pausetable defines the record in which a store keeps the pauses of kinds. It is pure. Its times are the
// cluster's wall time, because a restore moves both store time and data time.
package pausetable

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
)

// All names the entry for the kinds that have none of their own.
const All = "*"

// Entry is the latest pause of a kind. It is zero if there has been none.
type Entry struct {
	Since   time.Time     `json:"since"`
	Until   time.Time     `json:"until,omitzero"` // zero: until it is resumed
	Calls   bool          `json:"calls,omitempty"`
	By      string        `json:"by,omitempty"`
	Earlier time.Duration `json:"earlier,omitempty"` // the length of all earlier pauses
	// Resumed ends the pause even for a node whose clock has not reached Until.
	Resumed bool `json:"resumed,omitempty"`
}

// Active reports whether the pause is in effect.
func (e Entry) Active(now time.Time) bool {
	return !e.Since.IsZero() && !e.Resumed && (e.Until.IsZero() || now.Before(e.Until))
}

// Total returns the length of all the kind's pauses so far.
func (e Entry) Total(now time.Time) time.Duration {
	if !e.Active(now) {
		now = e.Until
	}
	return e.Earlier + max(now.Sub(e.Since), 0)
}

// followedBy returns next as the successor of e.
func (e Entry) followedBy(next Entry) Entry {
	if e.Active(next.Since) {
		next.Since = e.Since
		next.Earlier = e.Earlier
	} else {
		next.Earlier = e.Total(next.Since)
	}
	return next
}

// atLeast returns e, extended to last as long and to refuse as much as other, if that is active.
func (e Entry) atLeast(other Entry) Entry {
	if !other.Active(e.Since) {
		return e
	}
	e.Calls = e.Calls || other.Calls
	if !e.Until.IsZero() && other.Active(e.Until) {
		e.Until = other.Until
	}
	return e
}

// Table is the decoded record.
//
// Invariant: an entry stays after its pause, so that a kind's Total never shrinks.
type Table struct {
	Version store.Version
	Entries map[string]Entry
}

// Parse decodes the record. A damaged one pauses all kinds, until a resume replaces it.
func Parse(r *store.Record) *Table {
	t := &Table{Version: r.Version, Entries: map[string]Entry{}}
	if r.Version != 0 && (json.Unmarshal(r.State, &t.Entries) != nil || t.Entries == nil) {
		t.Entries = map[string]Entry{All: {Since: time.UnixMicro(int64(r.Version)), By: "a damaged record"}}
	}
	return t
}

// Txn returns the transaction that stores t, unless the record has changed since it was read.
func (t *Table) Txn() store.Txn {
	state, _ := json.Marshal(t.Entries) // No Duration reaches a year that JSON cannot hold.
	return sysrecord.Pauses.Put(t.Version, state)
}

// Of returns the entry that applies to a kind. t may be nil.
func (t *Table) Of(kind string) Entry {
	if t == nil {
		return Entry{}
	}
	if e, ok := t.Entries[kind]; ok {
		return e
	}
	return t.Entries[All]
}

// Pause begins or replaces a pause at next.Since. The pauses of All and of a kind neither shorten nor weaken each other.
func (t *Table) Pause(kind string, next Entry) {
	current := t.Of(kind)
	if kind == All {
		for name, old := range t.Entries {
			t.Entries[name] = old.followedBy(next.atLeast(old))
		}
	} else if current.Active(next.Since) { // otherwise a resume has exempted it from any pause of All
		next = next.atLeast(t.Entries[All])
	}
	t.Entries[kind] = current.followedBy(next)
}

// Resume ends the pause of a kind, or all pauses.
func (t *Table) Resume(kind string, now time.Time) {
	if e := t.Of(kind); e.Active(now) {
		t.Entries[kind] = e
	}
	for name, e := range t.Entries {
		if (name == kind || kind == All) && e.Active(now) {
			e.Until = now
			e.Resumed = true
			t.Entries[name] = e
		}
	}
}

// Adopt continues the active pauses of a backup in t, and returns their kinds. own is t before the restore. A pause that
// own has ended since then stays ended.
func (t *Table) Adopt(backup, own *Table, now time.Time) (kinds []string) {
	before := &Table{Entries: maps.Clone(t.Entries)}
	for _, kind := range slices.Sorted(maps.Keys(backup.Entries)) {
		saved := backup.Entries[kind]
		if saved.Active(now) && !own.supersedes(kind, saved) {
			t.Pause(kind, Entry{Since: now, Until: saved.Until, Calls: saved.Calls, By: saved.By}.atLeast(before.Of(kind)))
			kinds = append(kinds, kind)
		}
	}
	for kind := range t.Entries { // A pause of All has also paused the kinds that were resumed later.
		if kind != All && own.supersedes(kind, backup.Of(kind)) && !before.Of(kind).Active(now) {
			t.Resume(kind, now)
		}
	}
	for kind, saved := range backup.Entries {
		if wasExempt := kind != All && !saved.Active(now); wasExempt && !before.Of(kind).Active(now) {
			t.Resume(kind, now)
		}
	}
	return kinds
}

// supersedes reports whether t has an entry for this very kind that is no older than saved, or has resumed the kind since.
func (t *Table) supersedes(kind string, saved Entry) bool {
	e := t.Of(kind)
	_, isNamed := t.Entries[kind]
	return isNamed && !e.Since.Before(saved.Since) || e.Resumed && e.Until.After(saved.Since)
}
