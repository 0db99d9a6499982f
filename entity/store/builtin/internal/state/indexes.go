package state

import (
	"slices"
	"strings"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
)

// In tableIndex, a value is escaped and terminated, so that the keys sort by value and then by entity.
const (
	nul        = "\x00"
	escapedNul = "\x00\x01"
	endOfValue = "\x00\x00"
)

func matchKey(kind, index, value, key string) string {
	return newKey(tableIndex, kind, index, strings.ReplaceAll(value, nul, escapedNul)+endOfValue+key)
}

func (c *coder) indexNames(v *[]store.IndexEntry) {
	list(c, v, func(c *coder, entry *store.IndexEntry) { text(c, &entry.Index) })
}

func indexSetKey(id store.EntityID, entries []store.IndexEntry) string {
	return newKey(tableIndexSets, id.Kind, string(encode(nil, &entries, (*coder).indexNames)), id.Key)
}

// reindex writes the difference between two lists of an entity's index entries.
func (s *session) reindex(id store.EntityID, old, next []store.IndexEntry) {
	for _, entry := range old {
		if entry.Value != "" && !slices.Contains(next, entry) {
			s.DB.Delete(matchKey(id.Kind, entry.Index, entry.Value, id.Key))
		}
	}
	for _, entry := range next {
		if entry.Value != "" && !slices.Contains(old, entry) {
			s.DB.Put(kv.Item{Key: matchKey(id.Kind, entry.Index, entry.Value, id.Key), Value: []byte{}})
		}
	}
	if slices.EqualFunc(old, next, func(a, b store.IndexEntry) bool { return a.Index == b.Index }) {
		return
	}
	if len(old) > 0 {
		s.DB.Delete(indexSetKey(id, old))
	}
	if len(next) > 0 {
		s.DB.Put(kv.Item{Key: indexSetKey(id, next), Value: []byte{}})
	}
}

// prefixesWithout returns the prefixes that list the kind's entities without an entry for the index. Each
// lists at least one. It reads one item for each distinct set of index names.
func (s *session) prefixesWithout(kind, index string) (prefixes []string) {
	if plain := newKey(tableEntities, kind, ""); s.first(plain, "").Key != "" {
		prefixes = append(prefixes, plain)
	}
	sets := newKey(tableIndexSets, kind, "")
	for it := s.first(sets, ""); it.Key != ""; {
		names := splitKey(it.Key, 3)[1]
		prefix := newKey(tableIndexSets, kind, names, "")
		entries := mustDecode(kv.Item{Value: []byte(names)}, (*coder).indexNames)
		if !slices.Contains(entries, store.IndexEntry{Index: index}) {
			prefixes = append(prefixes, prefix)
		}
		it = s.first(sets, kv.PrefixEnd(prefix))
	}
	return prefixes
}

// first returns the first item of a scan, or the zero Item.
func (s *session) first(prefix, from string) (it kv.Item) {
	for it = range s.view.Scan(prefix, from) {
		break
	}
	return it
}

func (s *session) find(q *store.FindQuery) (found store.Matches) {
	from := matchKey(q.Kind, q.Index, q.From, "")
	to := matchKey(q.Kind, q.Index, q.To, "")
	if q.After != nil {
		after := matchKey(q.Kind, q.Index, q.After.Value, q.After.Key)
		if q.Reverse {
			to = min(to, after)
		} else {
			from = max(from, after+nul)
		}
	}

	prefix := newKey(tableIndex, q.Kind, q.Index, "")
	for it := range s.view.Range(from, to, q.Reverse) {
		value, key, _ := strings.Cut(it.Key[len(prefix):], endOfValue)
		found.Page = append(found.Page, store.Match{Value: strings.ReplaceAll(value, escapedNul, nul), Key: key})
		if len(found.Page) >= q.Limit {
			break
		}
	}
	found.Incomplete = len(s.prefixesWithout(q.Kind, q.Index)) > 0
	return found
}
