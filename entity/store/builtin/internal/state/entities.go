package state

import (
	"bytes"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
)

// maxInline is the size in bytes up to which a state is part of its entity's item.
const maxInline = 4 << 10

// entity is an item of tableEntities or tableIndexed. Its Version is 0 if there is none.
//
// Invariant: State is empty if blob is set, and exceeds maxInline only if format 1 has written it.
type entity struct {
	store.Record
	key         string // of the item
	blob        Blob   // holds a large state
	incarnation uint64 // the id in the keys of its rows; 0 before the first row
}

// storedEntity omits the entity's id, which is in the key. The fields that format 2 has added are absent if
// they are all empty, so an item of format 1 needs no conversion.
func (c *coder) storedEntity(v *entity) {
	number(c, &v.Version)
	number(c, &v.Schema)
	text(c, &v.State)

	var absent bool
	if c.decoding {
		absent = len(c.buf) == 0
	} else {
		absent = len(v.Meta) == 0 && v.blob.Size == 0 && v.incarnation == 0 && len(v.Indexes) == 0
	}
	if absent {
		return
	}
	text(c, &v.Meta)
	c.blob(&v.blob)
	number(c, &v.incarnation)
	list(c, &v.Indexes, (*coder).indexEntry)
}

// getEntity reads into e, which must be zero.
func (s *session) getEntity(id store.EntityID, e *entity) {
	key := newKey(tableEntities, id.Kind, id.Key)
	it, ok := s.view.Get(key)
	if !ok {
		it, ok = s.view.Get(tableIndexed + key[1:])
	}
	if ok {
		if err := decodeInto(&s.coder, it.Value, e, (*coder).storedEntity); err != nil {
			panic(err) // as in mustDecode
		}
		key = it.Key
	}
	e.Entity = id
	e.key = key
}

// record returns the entity with its whole state.
func (s *session) record(e *entity) store.Record {
	r := e.Record
	if e.blob.Size > 0 {
		r.State = s.mustReadBlob(e.blob)
	}
	return r
}

// change applies c to e. A write gets the version s.Version.
func (s *session) change(c *store.Change, e *entity) {
	oldIndexes := e.Indexes
	switch c.Op {
	case store.Put:
		s.deleteBlob(e.blob)
		e.Record = store.Record{
			Entity:  c.Entity,
			Version: s.Version,
			Schema:  c.Schema,
			State:   c.State,
			Meta:    c.Meta,
			Indexes: c.Indexes,
		}
		e.blob = s.uploaded[c]
		delete(s.uploaded, c)
	case store.Patch:
		e.Version = s.Version
		if len(c.Meta) > 0 {
			e.Meta = c.Meta
		}
	case store.Reindex:
		e.Indexes = c.Indexes
	case store.Delete:
		s.deleteEntity(e)
		return
	default:
		return
	}

	// A large state of format 1 points into the view, and putEntity moves it to a blob, which outlives that.
	if c.Op != store.Put && len(e.State) > maxInline {
		e.State = bytes.Clone(e.State)
	}
	s.writeRows(e, c)
	s.reindex(c.Entity, oldIndexes, e.Indexes)
	s.putEntity(e)
}

// putEntity writes e, and moves it to the other table if it has gained its first index entry, or lost its last.
func (s *session) putEntity(e *entity) {
	if len(e.State) > maxInline && !s.format1 {
		e.blob = s.appendBlob(Blob{ID: s.newID()}, e.State)
		e.State = nil
	}

	table := tableEntities
	if len(e.Indexes) > 0 {
		table = tableIndexed
	}
	if e.key[:1] != table {
		if _, exists := s.view.Get(e.key); exists { // a needless tombstone would slow down Find
			s.DB.Delete(e.key)
		}
		e.key = table + e.key[1:]
	}

	const otherFieldsBytes = 32
	s.coder = coder{buf: make([]byte, 0, otherFieldsBytes+len(e.State)+len(e.Meta))}
	s.coder.storedEntity(e)
	s.DB.Put(kv.Item{Key: e.key, Value: s.coder.buf})
}

func (s *session) deleteEntity(e *entity) {
	if e.Version != 0 {
		s.DB.Delete(e.key)
	}
	s.deleteBlob(e.blob)
	s.reindex(e.Entity, e.Indexes, nil)
	s.removeTimers(e.Entity)
	if e.incarnation != 0 {
		s.deleteRange(store.Range{From: rowPrefix(e.incarnation), To: rowPrefix(e.incarnation + 1)}, discardRows)
	}
}

// scan merges up to q.Limit keys from each relevant table.
func (s *session) scan(q store.ScanQuery) (page []store.Record) {
	prefixes := []string{newKey(tableEntities, q.Kind, ""), newKey(tableIndexed, q.Kind, "")}
	if q.Without != "" {
		prefixes = s.prefixesWithout(q.Kind, q.Without)
	}
	for _, prefix := range prefixes {
		left := q.Limit
		for it := range s.view.Scan(prefix+q.Prefix, prefix+q.From) {
			id := store.EntityID{Kind: q.Kind, Key: it.Key[len(prefix):]}
			if prefix[:1] == tableIndexSets {
				it, _ = s.view.Get(newKey(tableIndexed, id.Kind, id.Key))
			}
			e := mustDecode(it, (*coder).storedEntity)
			page = append(page, store.Record{Entity: id, Version: e.Version, Schema: e.Schema})
			left--
			if left <= 0 {
				break
			}
		}
	}
	slices.SortFunc(page, func(a, b store.Record) int { return strings.Compare(a.Entity.Key, b.Entity.Key) })
	return page[:min(len(page), max(q.Limit, 0))]
}
