package rows

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// The limits of collections.
const (
	maxCollections = 256
	maxNameBytes   = 128
	maxKeyBytes    = 1024
	maxValueBytes  = 1 << 20
	// valueHeaderBytes is room for what the encoding of a value adds to its JSON text or its bytes.
	valueHeaderBytes = 10

	// maxRows and maxBytes limit one range, and the writes of one run.
	maxRows  = 10_000
	maxBytes = 8 << 20
)

// The values of the parameters named list.
const (
	asMap  = false
	asList = true
)

// Row is a row of a collection.
type Row struct {
	// Key is set in a map.
	Key string
	// Index is set in a list.
	Index int64
	// Value is MessagePack, and immutable.
	Value []byte
}

// Writes is what a run has done to the rows of its entity. See store.Change.
type Writes struct {
	Rows    []store.Row
	Discard []store.Range
}

// Txn is the view that one run has of its entity's collections. A collection that was never written is empty.
// It is not safe for concurrent use. Its errors are those of the Source, or *rpc.Error.
//
// Invariant: a read sees the earlier writes, and an operation that fails changes nothing.
type Txn struct {
	// before is the directory with which the run has begun.
	before *Directory
	// source has the rows of the collections in before.
	source Source
	// collections is the directory after the run's writes so far, sorted by name.
	collections []Collection

	// written has the last write of each key, including deletions.
	written Layer
	// writtenRows counts the keys in written.
	writtenRows int
	// writtenBytes is the size of the values in written, and of its keys without their prefixes.
	writtenBytes int
	// discard has the ranges that Clear and Trim have made unreachable.
	discard []store.Range
}

// Begin returns a view of the collections d, whose rows are in source. If d is nil, source may be too.
func Begin(d *Directory, source Source) *Txn {
	return &Txn{before: d, source: source, collections: slices.Clone(d.All())}
}

// Changed reports whether the run has written anything.
func (t *Txn) Changed() bool {
	return t.writtenRows > 0 || !slices.Equal(t.collections, t.before.All())
}

// Finish returns the new collections and the writes. Do not use the Txn afterwards.
func (t *Txn) Finish() (*Directory, *Writes) {
	return newDirectory(t.collections), &Writes{Rows: t.written.Written(), Discard: t.discard}
}

func invalid(format string, args ...any) error {
	return rpc.Errorf(rpc.InvalidArgument, format, args...)
}

func tooLarge(format string, args ...any) error {
	return rpc.Errorf(rpc.ResourceExhausted, format, args...).After(rpc.NeverRetry)
}

// checkText checks a name or a key. what says which of the two it is, and limit is in bytes.
func checkText(what, text string, limit int) error {
	valid := text != "" && len(text) <= limit && utf8.ValidString(text) && !strings.Contains(text, "\x00")
	if !valid {
		return invalid("bad %s %.64q of %d bytes; want 1 to %d bytes of UTF-8 without NUL",
			what, text, len(text), limit)
	}
	return nil
}

// CheckName returns InvalidArgument unless a collection can have the name.
func CheckName(name string) error { return checkText("collection name", name, maxNameBytes) }

// search returns the position that a name has in collections, or at which it would be inserted.
func search(collections []Collection, name string) (i int, exists bool) {
	return slices.BinarySearchFunc(collections, name, func(c Collection, name string) int {
		return strings.Compare(c.Name, name)
	})
}

// open returns a collection. If it does not exist, it is a new one that only write adds to the directory.
func (t *Txn) open(name string, list bool) (Collection, error) {
	if err := t.before.check(); err != nil {
		return Collection{}, err
	}

	i, exists := search(t.collections, name)
	if !exists {
		id := rand.Uint64() //nolint:forbidigo // Ids must differ between processes that have the same seed.
		return Collection{Name: name, List: list, id: id}, CheckName(name)
	}

	c := t.collections[i]
	if c.List != list {
		return Collection{}, rpc.Errorf(rpc.FailedPrecondition,
			"%q is a %s, not a %s; clear it, or use another name", name, typeName(c.List), typeName(list))
	}
	return c, nil
}

func typeName(list bool) string {
	if list {
		return "list"
	}
	return "map"
}

// write sets a row, or deletes it if value is empty, and saves c in the directory.
func (t *Txn) write(c Collection, key string, value []byte) error {
	if len(value) > maxValueBytes+valueHeaderBytes {
		return tooLarge("a row of %d bytes in %q; want at most %d", len(value), c.Name, maxValueBytes)
	}
	count, size := t.totalsAfter(key, value)
	if count > maxRows || size > maxBytes {
		return tooLarge("too many writes, the last to %q; "+
			"a call may write %d rows with %d bytes together, so use several calls", c.Name, maxRows, maxBytes)
	}

	i, exists := search(t.collections, c.Name)
	switch {
	case exists:
		t.collections[i] = c
	case len(value) == 0:
		return nil // A deletion does not create a collection.
	case len(t.collections) >= maxCollections:
		return tooLarge("no room for %q; "+
			"an entity has at most %d collections, so clear one, or use one map with prefixed keys",
			c.Name, maxCollections)
	default:
		t.collections = slices.Insert(t.collections, i, c)
	}

	t.written.Write(store.Row{Key: key, Value: value})
	t.writtenRows = count
	t.writtenBytes = size
	return nil
}

// totalsAfter returns what writtenRows and writtenBytes would be after a write.
func (t *Txn) totalsAfter(key string, value []byte) (count, size int) {
	count = t.writtenRows + 1
	size = t.writtenBytes + rowSize(key, value)
	t.written.walk(store.RowQuery{Range: rangeOf(key)}, func(replaced span) bool {
		count--
		size -= rowSize(key, replaced.value)
		return false
	})
	return count, size
}

// rowSize returns the bytes that a row counts towards a limit. The prefix of its key does not count.
func rowSize(key string, value []byte) int { return len(key) - prefixSize + len(value) }

// storedRows returns the source of the rows that c had before this run, or nil if the run has created c.
func (t *Txn) storedRows(c Collection) Source {
	if slices.ContainsFunc(t.before.All(), func(old Collection) bool { return old.id == c.id }) {
		return t.source
	}
	return nil
}

// read returns the rows of q. It stops early after the row with which they exceed budget, in bytes.
func (t *Txn) read(c Collection, q store.RowQuery, budget int) (found []Row, exceeded bool, err error) {
	source := t.written.Over(t.storedRows(c))
	limit := q.Limit
	for !isEmpty(q.Range) && len(found) < limit {
		page, err := source(q)
		if err != nil {
			return nil, false, err
		}
		if c.List && !page.IsCompleteList(q) {
			return nil, false, rpc.Errorf(rpc.Internal,
				"the store has lost rows of the list %q; restore a backup, or clear the list", c.Name)
		}

		wanted := min(len(page.Rows), limit-len(found))
		for _, row := range page.Rows[:wanted] {
			if c.List {
				found = append(found, Row{Index: indexOf(row.Key), Value: row.Value})
			} else {
				found = append(found, Row{Key: row.Key[prefixSize:], Value: row.Value})
			}
			budget -= rowSize(row.Key, row.Value)
			if budget < 0 {
				return found, true, nil
			}
		}

		q.Range = page.Rest
		if len(page.Rows) > 0 {
			q.Limit = limit - len(found)
		} else {
			// Uncommitted deletions have emptied the page. Growing pages get past many of them in few reads.
			q.Limit = min(2*q.Limit, maxRows)
		}
	}
	return found, false, nil
}

// readAll is read for a handler, whose limit may be 0 for none. It fails rather than truncate a range.
func (t *Txn) readAll(c Collection, q store.RowQuery) ([]Row, error) {
	if q.Limit < 0 || q.Limit > maxRows {
		return nil, invalid("a limit of %d for %q; want 1 to %d", q.Limit, c.Name, maxRows)
	}
	if q.Limit == 0 {
		q.Limit = maxRows + 1 // The extra row reveals a range that is too large.
	}

	found, exceeded, err := t.read(c, q, maxBytes)
	if exceeded || len(found) > maxRows {
		return nil, tooLarge("the range of %q is too large; "+
			"want at most %d rows with %d bytes together, so read it in pages with a limit", c.Name, maxRows, maxBytes)
	}
	return found, err
}

// Clear deletes a collection.
func (t *Txn) Clear(name string, list bool) error {
	c, err := t.open(name, list)
	if err != nil {
		return err
	}
	if i, exists := search(t.collections, name); exists {
		t.collections = slices.Delete(t.collections, i, i+1)
		t.discard = AppendRange(t.discard, c.keys())
	}
	return nil
}

// AppendRange appends r, or extends the last range if r continues it.
func AppendRange(ranges []store.Range, r store.Range) []store.Range {
	if n := len(ranges); n > 0 && ranges[n-1].To == r.From {
		ranges[n-1].To = r.To
		return ranges
	}
	return append(ranges, r)
}

// Page returns up to limit rows of a map or a list, and ends early after the row that exceeds budget, in bytes.
// cursor is empty for the first page, and otherwise the next of the previous page. next is empty after the last page.
func (t *Txn) Page(name, cursor string, limit, budget int) (page []Row, next string, err error) {
	if err := t.before.check(); err != nil {
		return nil, "", err
	}
	i, exists := search(t.collections, name)
	if !exists {
		return nil, "", rpc.Errorf(rpc.NotFound, "the entity has no collection %.128q", name)
	}
	c := t.collections[i]

	keys, ok := c.keysAfter(cursor)
	if !ok {
		return nil, "", invalid("bad cursor %.64q; want the last key or index of the previous page", cursor)
	}

	// The extra row reveals whether another page follows.
	page, exceeded, err := t.read(c, store.RowQuery{Range: keys, Limit: limit + 1}, budget)
	if exceeded || len(page) > limit {
		page = page[:min(len(page), limit)]
		next = c.cursorOf(page[len(page)-1])
	}
	return page, next, err
}

// cursorOf returns the cursor of the page that follows a row: its key in a map, and its decimal index in a list.
func (c Collection) cursorOf(last Row) string {
	if c.List {
		return strconv.FormatInt(last.Index, 10)
	}
	return last.Key
}

// keysAfter returns the range of the rows that follow a cursor. ok is false if the cursor is invalid.
func (c Collection) keysAfter(cursor string) (keys store.Range, ok bool) {
	switch {
	case cursor == "":
		return c.keys(), true
	case len(cursor) > maxKeyBytes:
		return store.Range{}, false
	case !c.List:
		keys = c.keys()
		keys.From = successor(c.prefix() + cursor)
		return keys, true
	}

	const indexBits = 62 // The index after it must fit into an int64.
	last, err := strconv.ParseUint(cursor, 10, indexBits)
	if err != nil {
		return store.Range{}, false
	}
	return c.between(max(c.First, int64(last)+1), c.Next), true
}
