package store

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/google/btree"
)

// storedEntity is an entity of a Memory. Only its rows change in place.
type storedEntity struct {
	Record
	rows tree[Row] // nil before the first row
}

type indexID struct{ kind, name string }

// memoryIndex has a Match for each entity with an entry in an index, including those with an empty value.
type memoryIndex = tree[Match]

func compareMatches(a, b Match) int {
	return cmp.Or(strings.Compare(a.Value, b.Value), strings.Compare(a.Key, b.Key))
}

func cloneRecord(r Record) Record {
	r.State = bytes.Clone(r.State)
	r.Meta = bytes.Clone(r.Meta)
	r.Indexes = slices.Clone(r.Indexes)
	return r
}

// entityLocked returns the entity, whose memory belongs to the store. Its Version is 0 if it does not exist.
func (s *Memory) entityLocked(id EntityID) storedEntity {
	absent := storedEntity{Record: Record{Entity: id}}
	if e, ok := s.entities.Get(&absent); ok {
		return *e
	}
	return absent
}

// changeLocked applies c. A write gets the version s.version.
func (s *Memory) changeLocked(c *Change) {
	for _, r := range c.Results {
		stored := &storedResult{c.Entity, Result{Call: r.Call, Value: bytes.Clone(r.Value), Expires: storedTime(r.Expires)}}
		s.results[resultID{c.Entity, r.Call}] = stored
		s.expiry.ReplaceOrInsert(stored)
	}
	if c.Op == Check {
		return
	}
	e := s.entityLocked(c.Entity)
	s.indexLocked(&e.Record, -1)
	switch c.Op {
	case Delete:
		s.entities.Delete(&e)
		s.messages.removeTimers(c.Entity)
		return
	case Put:
		e.Record = cloneRecord(Record{Entity: c.Entity, Version: s.version, Schema: c.Schema, State: c.State, Meta: c.Meta, Indexes: c.Indexes})
	case Patch:
		if e.Version = s.version; len(c.Meta) > 0 {
			e.Meta = bytes.Clone(c.Meta)
		}
	case Reindex:
		e.Indexes = slices.Clone(c.Indexes)
	}
	e.writeRows(c)
	s.indexLocked(&e.Record, +1)
	s.entities.ReplaceOrInsert(&e)
}

// indexLocked adds a record to its indexes, or removes it if delta is -1.
func (s *Memory) indexLocked(r *Record, delta int) {
	if r.Version != 0 {
		s.counts[r.Entity.Kind] += delta
	}
	for _, entry := range r.Indexes {
		if x, m := s.indexOfLocked(r.Entity.Kind, entry.Index), (Match{entry.Value, r.Entity.Key}); delta > 0 {
			x.ReplaceOrInsert(m)
		} else {
			x.Delete(m)
		}
	}
}

func (s *Memory) indexOfLocked(kind, name string) memoryIndex {
	id := indexID{kind, name}
	if s.indexes[id] == nil {
		s.indexes[id] = btree.NewG(treeDegree, func(a, b Match) bool { return compareMatches(a, b) < 0 })
	}
	return s.indexes[id]
}

func (e *storedEntity) writeRows(c *Change) {
	if e.rows == nil && len(c.Rows) > 0 {
		e.rows = btree.NewG(treeDegree, func(a, b Row) bool { return a.Key < b.Key })
	}
	for _, row := range c.Rows {
		if len(row.Value) == 0 {
			e.rows.Delete(row)
		} else {
			e.rows.ReplaceOrInsert(Row{row.Key, bytes.Clone(row.Value)})
		}
	}
	for _, keys := range c.Discard {
		q := RowQuery{Range: keys, Limit: 1000}
		for page := e.readRows(q); len(page) > 0; page = e.readRows(q) {
			for _, row := range page {
				e.rows.Delete(row)
			}
		}
	}
}

func (e *storedEntity) readRows(q RowQuery) (page []Row) {
	size := 0
	if e.rows != nil && q.Limit > 0 {
		walk(e.rows, Row{Key: q.From}, Row{Key: q.To}, q.Reverse, func(row Row) bool {
			if !q.Contains(row.Key) {
				return row.Key == q.To
			}
			page = append(page, Row{row.Key, bytes.Clone(row.Value)})
			size = size + len(row.Key) + len(row.Value)
			return len(page) < q.Limit && size < PageBytes
		})
	}
	return page
}

// walk visits the tree upwards from low, or if reverse is set, downwards from high.
func walk[T any](t tree[T], low, high T, reverse bool, visit func(T) bool) {
	if reverse {
		t.DescendLessOrEqual(high, visit)
	} else {
		t.AscendGreaterOrEqual(low, visit)
	}
}

// Find implements Store.
func (s *Memory) Find(ctx context.Context, q FindQuery) (found Matches, err error) {
	if q.Limit <= 0 {
		return found, limitError(q.Limit)
	}
	low, high := Match{Value: max(q.From, "\x00")}, Match{Value: q.To} // high is excluded
	switch {
	case q.After == nil:
	case q.Reverse && compareMatches(*q.After, high) < 0:
		high = *q.After
	case !q.Reverse && compareMatches(*q.After, low) >= 0:
		low = Match{q.After.Value, q.After.Key + "\x00"}
	}
	err = s.do(ctx, func() {
		x := s.indexOfLocked(q.Kind, q.Index)
		found.Incomplete = x.Len() < s.counts[q.Kind]
		walk(x, low, high, q.Reverse, func(m Match) bool {
			if compareMatches(m, low) < 0 || compareMatches(m, high) >= 0 {
				return m == high
			}
			found.Page = append(found.Page, m)
			return len(found.Page) < q.Limit
		})
	})
	return found, err
}

// Scan implements Store.
func (s *Memory) Scan(ctx context.Context, q ScanQuery) (page []Record, err error) {
	if q.Limit <= 0 {
		return nil, limitError(q.Limit)
	}
	first := &storedEntity{Record: Record{Entity: EntityID{q.Kind, max(q.Prefix, q.From)}}}
	err = s.do(ctx, func() {
		if s.indexOfLocked(q.Kind, q.Without).Len() == s.counts[q.Kind] {
			return
		}
		s.entities.AscendGreaterOrEqual(first, func(e *storedEntity) bool {
			if e.Entity.Kind != q.Kind || !strings.HasPrefix(e.Entity.Key, q.Prefix) {
				return false
			}
			if !slices.ContainsFunc(e.Indexes, func(entry IndexEntry) bool { return entry.Index == q.Without }) {
				page = append(page, Record{Entity: e.Entity, Version: e.Version, Schema: e.Schema})
			}
			return len(page) < q.Limit
		})
	})
	return page, err
}
