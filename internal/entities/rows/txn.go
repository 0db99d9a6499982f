package rows

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// The limits of collections. Sizes are in bytes.
const (
	maxName, maxKey = 128, 1024
	maxCollections  = 256
	maxValue        = 1 << 20
	// valueHeader is room for what the encoding of a value adds to its JSON text or its bytes.
	valueHeader = 10
	// maxRows and maxBytes limit one range, and the writes of one run.
	maxRows, maxBytes = 10_000, 8 << 20
)

// Row is a row of a collection. Its Value is MessagePack, and immutable.
type Row struct {
	Key   string // in a map
	Index int64  // in a list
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
	before      *Directory
	source      Source
	collections []Collection // sorted by name
	written     Layer
	discard     []store.Range
	count, size int // of written
}

// Begin returns a view of the collections d, whose rows are in source. If d is nil, source may be too.
func Begin(d *Directory, source Source) *Txn {
	return &Txn{before: d, source: source, collections: slices.Clone(d.All())}
}

// Changed reports whether the run has written anything.
func (t *Txn) Changed() bool {
	return t.count > 0 || !slices.Equal(t.collections, t.before.All())
}

// Finish returns the new collections and the writes. Do not use the Txn afterwards.
func (t *Txn) Finish() (*Directory, *Writes) {
	return newDirectory(t.collections), &Writes{t.written.Written(), t.discard}
}

func invalid(format string, args ...any) error {
	return rpc.Errorf(rpc.InvalidArgument, format, args...)
}

func tooLarge(format string, args ...any) error {
	return rpc.Errorf(rpc.ResourceExhausted, format, args...).After(rpc.NeverRetry)
}

func checkText(what, text string, limit int) error {
	if text == "" || len(text) > limit || !utf8.ValidString(text) || strings.Contains(text, "\x00") {
		return invalid("bad %s %.64q of %d bytes; want 1 to %d bytes of UTF-8 without NUL", what, text, len(text), limit)
	}
	return nil
}

// CheckName returns InvalidArgument unless a collection can have the name.
func CheckName(name string) error { return checkText("collection name", name, maxName) }

func search(collections []Collection, name string) (int, bool) {
	return slices.BinarySearchFunc(collections, name, func(c Collection, name string) int { return strings.Compare(c.Name, name) })
}

// open returns a collection. If it does not exist, it is a new one that only write adds to the directory.
func (t *Txn) open(name string, list bool) (Collection, error) {
	if err := t.before.check(); err != nil {
		return Collection{}, err
	}
	i, exists := search(t.collections, name)
	if !exists {
		return Collection{Name: name, List: list, id: rand.Uint64()}, CheckName(name) //nolint:forbidigo // an id, which must differ between processes with the same seed
	}
	if c := t.collections[i]; c.List == list {
		return c, nil
	}
	is, wanted := "list", "map"
	if list {
		is, wanted = wanted, is
	}
	return Collection{}, rpc.Errorf(rpc.FailedPrecondition, "%q is a %s, not a %s; clear it, or use another name", name, is, wanted)
}

// write sets or deletes a row, and saves c in the directory.
func (t *Txn) write(c Collection, key string, value []byte) error {
	count, size := t.count+1, t.size+len(key)-prefixSize+len(value)
	t.written.walk(store.RowQuery{Range: store.Range{From: key, To: successor(key)}}, func(old span) bool {
		count, size = t.count, t.size+len(value)-len(old.value)
		return false
	})
	switch i, exists := search(t.collections, c.Name); {
	case len(value) > maxValue+valueHeader:
		return tooLarge("a row of %d bytes in %q; want at most %d", len(value), c.Name, maxValue)
	case count > maxRows || size > maxBytes:
		return tooLarge("too many writes, the last to %q; a call may write %d rows with %d bytes together, so use several calls", c.Name, maxRows, maxBytes)
	case exists:
		t.collections[i] = c
	case len(value) == 0:
		return nil
	case len(t.collections) >= maxCollections:
		return tooLarge("no room for %q; an entity has at most %d collections, so clear one, or use one map with prefixed keys", c.Name, maxCollections)
	default:
		t.collections = slices.Insert(t.collections, i, c)
	}
	t.written.Write(store.Row{Key: key, Value: value})
	t.count, t.size = count, size
	return nil
}

// read returns the rows of q. It stops early after the row with which they exceed budget, in bytes.
func (t *Txn) read(c Collection, q store.RowQuery, budget int) (found []Row, exceeded bool, err error) {
	var below Source
	if slices.ContainsFunc(t.before.All(), func(old Collection) bool { return old.id == c.id }) {
		below = t.source
	}
	for source, limit := t.written.Over(below), q.Limit; !isEmpty(q.Range) && len(found) < limit; {
		page, err := source(q)
		if err != nil {
			return nil, false, err
		}
		if c.List && !page.IsCompleteList(q) {
			return nil, false, rpc.Errorf(rpc.Internal, "the store has lost rows of the list %q; restore a backup, or clear the list", c.Name)
		}
		for _, row := range page.Rows[:min(len(page.Rows), limit-len(found))] {
			if c.List {
				found = append(found, Row{Index: indexOf(row.Key), Value: row.Value})
			} else {
				found = append(found, Row{Key: row.Key[prefixSize:], Value: row.Value})
			}
			if budget -= len(row.Key) - prefixSize + len(row.Value); budget < 0 {
				return found, true, nil
			}
		}
		if q.Range = page.Rest; len(page.Rows) > 0 {
			q.Limit = limit - len(found)
		} else { // skip the rows whose deletion is uncommitted in few steps
			q.Limit = min(2*q.Limit, maxRows)
		}
	}
	return found, false, nil
}

// readAll is read for a handler, whose limit may be 0 for none. It never truncates a range.
func (t *Txn) readAll(c Collection, q store.RowQuery) ([]Row, error) {
	if q.Limit < 0 || q.Limit > maxRows {
		return nil, invalid("a limit of %d for %q; want 1 to %d", q.Limit, c.Name, maxRows)
	}
	q.Limit = cmp.Or(q.Limit, maxRows+1)
	found, exceeded, err := t.read(c, q, maxBytes)
	if exceeded || len(found) > maxRows {
		return nil, tooLarge("the range of %q is too large; want at most %d rows with %d bytes together, so read it in pages with a limit", c.Name, maxRows, maxBytes)
	}
	return found, err
}

// Clear deletes a collection.
func (t *Txn) Clear(name string, list bool) error {
	c, err := t.open(name, list)
	if i, exists := search(t.collections, name); exists && err == nil {
		t.collections, t.discard = slices.Delete(t.collections, i, i+1), AppendRange(t.discard, c.keys())
	}
	return err
}

// AppendRange appends r, or extends the last range if r continues it.
func AppendRange(ranges []store.Range, r store.Range) []store.Range {
	if n := len(ranges); n > 0 && ranges[n-1].To == r.From {
		ranges[n-1].To = r.To
		return ranges
	}
	return append(ranges, r)
}

// Get returns the row of a map with this key, if there is one.
func (t *Txn) Get(name, key string) ([]Row, error) {
	c, err := t.open(name, false)
	if err = cmp.Or(err, checkText("row key", key, maxKey)); err != nil {
		return nil, err
	}
	key = c.prefix() + key
	return t.readAll(c, store.RowQuery{Range: store.Range{From: key, To: successor(key)}, Limit: 1})
}

// Set writes a row of a map, or deletes it if value is empty.
func (t *Txn) Set(name, key string, value []byte) error {
	c, err := t.open(name, false)
	if err = cmp.Or(err, checkText("row key", key, maxKey)); err != nil {
		return err
	}
	return t.write(c, c.prefix()+key, value)
}

// Range selects rows of a map. See entity.Range.
type Range struct {
	Prefix, From, To, After string
	Limit                   int
	Reverse                 bool
}

// Range returns rows of a map.
func (t *Txn) Range(name string, r Range) ([]Row, error) {
	c, err := t.open(name, false)
	for _, bound := range [...]string{r.Prefix, r.From, r.To, r.After} {
		if err == nil && bound != "" {
			err = checkText("row key", bound, maxKey)
		}
	}
	if err != nil {
		return nil, err
	}
	from, to := max(r.Prefix, r.From), min(r.Prefix+afterText, cmp.Or(r.To, afterText))
	if r.Reverse {
		to = min(to, cmp.Or(r.After, afterText))
	} else {
		from = max(from, r.After+"\x00")
	}
	return t.readAll(c, store.RowQuery{Range: store.Range{From: c.prefix() + from, To: c.prefix() + to}, Limit: r.Limit, Reverse: r.Reverse})
}

// Push appends a row to a list, and returns its index.
func (t *Txn) Push(name string, value []byte) (int64, error) {
	c, err := t.open(name, true)
	if err != nil {
		return 0, err
	}
	c.Next++
	return c.Next - 1, t.write(c, listKey(c.prefix(), c.Next-1), value)
}

// End follows the last index of every list.
const End = math.MaxInt64

// At returns the row of a list with this index, if there is one.
func (t *Txn) At(name string, index int64) ([]Row, error) {
	return t.Slice(name, index, min(index, End-1)+1, 1, false)
}

// Slice returns the rows that a list has with indexes from from up to to. limit may be 0 for none.
func (t *Txn) Slice(name string, from, to int64, limit int, reverse bool) ([]Row, error) {
	c, err := t.open(name, true)
	if err != nil {
		return nil, err
	} else if min(from, to) < 0 {
		return nil, invalid("the index %d in %q; want 0 or more", min(from, to), name)
	}
	return t.readAll(c, store.RowQuery{Range: c.between(max(from, c.First), min(to, c.Next)), Limit: limit, Reverse: reverse})
}

// Length returns the number of rows of a list.
func (t *Txn) Length(name string) (int64, error) {
	c, err := t.open(name, true)
	return c.Next - c.First, err
}

// Trim deletes all but the last keep rows of a list.
func (t *Txn) Trim(name string, keep int64) error {
	c, err := t.open(name, true)
	if keep < 0 {
		return invalid("cannot keep %d rows of %q; want 0 or more", keep, name)
	}
	if first := c.Next - keep; first > c.First {
		i, _ := search(t.collections, name)
		t.collections[i].First, t.discard = first, AppendRange(t.discard, c.between(c.First, first))
	}
	return err
}

// Page returns up to limit rows of a map or a list, and ends early after the row that exceeds budget, in bytes.
// cursor is empty, or the next of the previous page, which is empty after the last.
func (t *Txn) Page(name, cursor string, limit, budget int) (page []Row, next string, err error) {
	i, exists := search(t.collections, name)
	if !exists {
		return nil, "", cmp.Or[error](t.before.check(), rpc.Errorf(rpc.NotFound, "the entity has no collection %.128q", name))
	}
	c := t.collections[i]
	keys := c.keys()
	switch last, err := strconv.ParseUint(cursor, 10, 62); {
	case cursor == "":
	case len(cursor) > maxKey || c.List && err != nil:
		return nil, "", invalid("bad cursor %.64q; want the last key or index of the previous page", cursor)
	case c.List:
		keys = c.between(max(c.First, int64(last)+1), c.Next)
	default:
		keys.From = successor(keys.From + cursor)
	}
	page, exceeded, err := t.read(c, store.RowQuery{Range: keys, Limit: limit + 1}, budget)
	if exceeded || len(page) > limit {
		page = page[:min(len(page), limit)]
		last := page[len(page)-1]
		next = cmp.Or(last.Key, strconv.FormatInt(last.Index, 10))
	}
	return page, next, err
}
