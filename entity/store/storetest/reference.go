package storetest

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/entity/store"
)

// reference is the contract in plain maps, with an element for every entity that a test uses. It has no
// clock: results never expire, and a delay other than 0 never ends.
type reference map[store.EntityID]*referenceEntity

// referenceEntity holds all records of one entity.
type referenceEntity struct {
	store.Record               // Version is 0 if the entity does not exist
	greatest     store.Version // of all its versions
	rows         map[string]store.Row
	discarded    []store.Range // since its creation
	results      map[string]store.Result
	messages     []store.Message // in the order of Seq; Delay is the time until NextAttempt
}

func (e *referenceEntity) messageIndex(id string) int {
	return slices.IndexFunc(e.messages, func(m store.Message) bool { return m.ID == id })
}

func (e *referenceEntity) overlapsDiscarded(r store.Range) bool {
	return slices.ContainsFunc(e.discarded, func(d store.Range) bool { return max(d.From, r.From) < min(d.To, r.To) })
}

func (ref reference) conflicts(txn store.Txn) bool {
	return slices.ContainsFunc(txn.Changes, func(c store.Change) bool {
		e := ref[c.Entity]
		return e.Version != c.Version || e.Version == 0 && (c.Op == store.Patch || c.Op == store.Reindex) ||
			slices.ContainsFunc(c.Results, func(r store.Result) bool { return e.results[r.Call].Call != "" })
	}) || slices.ContainsFunc(txn.Updates, func(u store.Update) bool {
		e := ref[u.Target]
		return e.messages[e.messageIndex(u.ID)].Status != u.From
	})
}

// apply applies a transaction that does not conflict. Its writes get the version v.
func (ref reference) apply(txn store.Txn, v store.Version) (skipped int) {
	for _, u := range txn.Updates {
		ref[u.Target].update(u)
	}
	for _, c := range txn.Changes {
		ref[c.Entity].change(c, v)
	}
	for _, m := range txn.Remove {
		ref[m.Target].removeTimer(m.ID)
	}
	for _, m := range txn.Send {
		e := ref[m.Target]
		if m.Timer != "" {
			e.removeTimer(m.ID)
		}
		if m.Status = store.Pending; e.messageIndex(m.ID) < 0 {
			e.messages = append(e.messages, m)
		} else {
			skipped++
		}
	}
	return skipped
}

func (e *referenceEntity) change(c store.Change, v store.Version) {
	switch c.Op {
	case store.Put:
		e.Record = store.Record{Entity: c.Entity, Version: v, Schema: c.Schema, State: c.State, Meta: c.Meta, Indexes: c.Indexes}
	case store.Patch:
		if e.Version = v; len(c.Meta) > 0 {
			e.Meta = c.Meta
		}
	case store.Reindex:
		e.Indexes = c.Indexes
	case store.Delete:
		e.Record = store.Record{Entity: c.Entity}
		e.discarded = nil
		e.messages = slices.DeleteFunc(e.messages, func(m store.Message) bool { return m.Timer != "" })
		clear(e.rows)
	}
	e.greatest = max(e.greatest, e.Version)
	e.discarded = append(e.discarded, c.Discard...)
	for _, row := range c.Rows {
		e.rows[row.Key] = row
	}
	maps.DeleteFunc(e.rows, func(key string, row store.Row) bool { return len(row.Value) == 0 || e.overlapsDiscarded(only(key)) })
	for _, r := range c.Results {
		e.results[r.Call] = r
	}
}

func only(key string) store.Range { return store.Range{From: key, To: key + "\x00"} }

func (e *referenceEntity) removeTimer(id string) {
	e.messages = slices.DeleteFunc(e.messages, func(m store.Message) bool { return m.ID == id && m.Timer != "" })
}

func (e *referenceEntity) update(u store.Update) {
	i := e.messageIndex(u.ID)
	m := e.messages[i]
	m.Status = u.To
	m.Delay = u.Delay
	m.Progress = u.Progress
	if u.Unattempted {
		m.Attempts = max(m.Attempts-1, 0)
	}
	switch {
	case u.To == store.Done && u.Delay == 0:
		e.messages = slices.Delete(e.messages, i, i+1)
	case u.To == store.Pending && u.From == store.Dead:
		m.Attempts = 0
		e.messages = append(slices.Delete(e.messages, i, i+1), m)
	default:
		e.messages[i] = m
	}
}

func (e *referenceEntity) blocked(i int) bool {
	queued := func(m store.Message) bool { return m.Ordered && m.Status == store.Pending }
	return queued(e.messages[i]) && slices.ContainsFunc(e.messages[:i], queued)
}

// claim claims all deliverable messages, and returns their ids.
func (ref reference) claim() (ids []string) {
	for _, e := range ref {
		for i := range e.messages {
			if m := &e.messages[i]; m.Status == store.Pending && m.Delay == 0 && !e.blocked(i) {
				m.Attempts++
				m.Claimed = true
				m.Delay = 1
				ids = append(ids, m.ID)
			}
		}
	}
	return ids
}

func (ref reference) scan(q store.ScanQuery) []store.Record {
	var page []store.Record
	for id, e := range ref {
		if e.Version != 0 && id.Kind == q.Kind && id.Key >= q.From && strings.HasPrefix(id.Key, q.Prefix) &&
			!slices.ContainsFunc(e.Indexes, func(entry store.IndexEntry) bool { return entry.Index == q.Without }) {
			page = append(page, store.Record{Entity: id, Version: e.Version, Schema: e.Schema})
		}
	}
	return lowest(page, q.Limit, func(a, b store.Record) int { return cmp.Compare(a.Entity.Key, b.Entity.Key) })
}

func (ref reference) find(q store.FindQuery) store.Matches {
	var all []store.Match
	for id, e := range ref {
		for _, entry := range e.Indexes {
			if id.Kind == q.Kind && entry.Index == q.Index {
				all = append(all, store.Match{Value: entry.Value, Key: id.Key})
			}
		}
	}
	return store.Matches{Page: selectMatches(all, q), Incomplete: len(ref.scan(store.ScanQuery{Kind: q.Kind, Without: q.Index, Limit: 1})) > 0}
}

// export returns all records except the messages, in any order.
func (ref reference) export() (items []store.Item) {
	for id, e := range ref {
		if e.Version != 0 {
			items = append(items, store.Item{Entity: id, Record: &e.Record})
		}
		for _, row := range e.rows {
			items = append(items, store.Item{Entity: id, Row: &row})
		}
		for _, r := range e.results {
			items = append(items, store.Item{Entity: id, Result: &r})
		}
	}
	return items
}

// selectRows answers q from rows that are smaller than a page.
func selectRows(all []store.Row, q store.RowQuery) []store.Row {
	page := slices.DeleteFunc(slices.Clone(all), func(r store.Row) bool { return !q.Contains(r.Key) })
	return lowest(page, q.Limit, func(a, b store.Row) int { return sign(q.Reverse) * cmp.Compare(a.Key, b.Key) })
}

func selectMatches(all []store.Match, q store.FindQuery) []store.Match {
	compare := func(a, b store.Match) int {
		return sign(q.Reverse) * cmp.Or(cmp.Compare(a.Value, b.Value), cmp.Compare(a.Key, b.Key))
	}
	page := slices.DeleteFunc(slices.Clone(all), func(m store.Match) bool {
		return m.Value == "" || !q.Contains(m.Value) || q.After != nil && compare(m, *q.After) <= 0
	})
	return lowest(page, q.Limit, compare)
}

func sign(reverse bool) int {
	if reverse {
		return -1
	}
	return 1
}

// lowest sorts s, and returns up to limit of its first elements.
func lowest[T any](s []T, limit int, compare func(a, b T) int) []T {
	slices.SortFunc(s, compare)
	return s[:min(len(s), limit)]
}
