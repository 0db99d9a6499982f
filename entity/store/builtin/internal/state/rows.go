package state

import (
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
)

// These limits decide the effect of log entries, so they are part of the format.
const (
	// discardRows is how many rows a Commit deletes of each range. A capped list thus leaves no garbage.
	discardRows = 8
	// reclaimRows is how many rows a Reclaim deletes.
	reclaimRows = 512
	// A row counts once more for each rowUnitBytes of its value, because reading it verifies its checksum.
	rowUnitBytes = 8 << 10
)

const rowPrefixSize = len(tableRows) + 8

// rowPrefix precedes the keys of an incarnation's rows. It is itself the key of the item that names their entity.
func rowPrefix(incarnation uint64) string { return tableRows + sortable(incarnation) }

// rowRange converts a range of row keys to one of tableRows.
func rowRange(incarnation uint64, keys store.Range) store.Range {
	prefix := rowPrefix(incarnation)
	return store.Range{From: prefix + max(keys.From, nul), To: prefix + keys.To}
}

func (s *session) readRows(incarnation uint64, q store.RowQuery) (page []store.Row) {
	if incarnation == 0 || q.Limit <= 0 {
		return nil
	}
	keys := rowRange(incarnation, q.Range)
	size := 0
	for it := range s.view.Range(keys.From, keys.To, q.Reverse) {
		row := store.Row{Key: it.Key[rowPrefixSize:], Value: it.Value}
		page = append(page, row)
		size += len(row.Key) + len(row.Value)
		if len(page) >= q.Limit || size >= store.PageBytes {
			break
		}
	}
	return page
}

// writeRows applies c.Rows and c.Discard, and sets e.incarnation if necessary.
func (s *session) writeRows(e *entity, c *store.Change) {
	if e.incarnation == 0 {
		if len(c.Rows) == 0 {
			return
		}
		e.incarnation = s.newID()
		s.DB.Put(kv.Item{Key: rowPrefix(e.incarnation), Value: encode(nil, &c.Entity, (*coder).entity)})
	}
	prefix := rowPrefix(e.incarnation)
	for _, row := range c.Rows {
		s.DB.Put(kv.Item{Key: prefix + row.Key, Value: row.Value}) // an empty value decodes as nil, which deletes
	}
	for _, keys := range c.Discard {
		s.deleteRange(rowRange(e.incarnation, keys), discardRows)
	}
}

// deleteRange deletes about limit items of a range, and records the rest as garbage. It returns the unused limit.
func (s *session) deleteRange(keys store.Range, limit int) int {
	var deleted []string
	var rest string
	for it := range s.view.Range(keys.From, keys.To, false) {
		if limit <= 0 {
			rest = tableGarbage + it.Key
			break
		}
		deleted = append(deleted, it.Key)
		limit -= 1 + len(it.Value)/rowUnitBytes
	}
	for _, key := range deleted {
		s.DB.Delete(key)
	}
	if rest != "" {
		other, _ := s.view.Get(rest) // ranges may overlap
		s.DB.Put(kv.Item{Key: rest, Value: []byte(max(keys.To, string(other.Value)))})
	}
	return limit
}

func garbageRange(it kv.Item) store.Range { return store.Range{From: it.Key[1:], To: string(it.Value)} }

func (s *session) hasGarbage() bool {
	return s.first(tableGarbage, "").Key != "" || s.abandonedUpload().ID != 0
}

// reclaim deletes a bounded part of the garbage.
func (s *session) reclaim() {
	if b := s.abandonedUpload(); s.takeUpload(b) {
		s.deleteBlob(b)
	}

	// Each range costs one more than its rows, so that empty ones count too.
	var it kv.Item
	for limit := reclaimRows; limit > 0; limit-- {
		it = s.first(tableGarbage, it.Key)
		if it.Key == "" {
			return
		}
		s.DB.Delete(it.Key)
		limit = s.deleteRange(garbageRange(it), limit)
	}
}
