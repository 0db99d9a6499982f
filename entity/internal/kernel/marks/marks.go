// Package marks has the index entries that the kernel adds by itself. With them, a store finds the entities that have an
// older schema or another expire, without reading the others.
package marks

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

const (
	// prefix makes their names sort after those of all declared indexes.
	prefix = "~"
	// Max is the most marks that an entity has.
	Max = 2

	// Expire has the expire for which the entity's expiry timer is set. An entity without that timer lacks it.
	Expire = prefix + "expire"
)

// Schema names the mark of the states that have a schema above 1. It has no value.
func Schema(schema uint32) string {
	return prefix + "schema" + strconv.FormatUint(uint64(schema), 10)
}

// Of returns the marks of an entity. There are none for schema 1 and no expire.
func Of(schema uint32, expire time.Duration) (marks []store.IndexEntry) {
	if expire > 0 {
		marks = append(marks, store.IndexEntry{Index: Expire, Value: encodeExpire(expire)})
	}
	if schema > 1 {
		marks = append(marks, store.IndexEntry{Index: Schema(schema)})
	}
	return marks
}

// expireDigits is the length of the longest time.Duration in decimal.
const expireDigits = 19

// encodeExpire returns a text that sorts like the positive durations.
func encodeExpire(expire time.Duration) string {
	digits := strconv.FormatInt(int64(expire), 10)
	return strings.Repeat("0", expireDigits-len(digits)) + digits
}

// ExpireOf returns the value of the mark Expire among entries, or 0.
func ExpireOf(entries []store.IndexEntry) time.Duration {
	i, found := Search(entries, Expire)
	if !found {
		return 0
	}
	expire, _ := strconv.ParseInt(entries[i].Value, 10, 64) // A damaged mark counts as none.
	return time.Duration(expire)
}

// ExpiringLater returns the query for the entities whose mark Expire exceeds expire.
func ExpiringLater(kind string, expire time.Duration, limit int) store.FindQuery {
	longer := store.Range{From: encodeExpire(expire) + "\x00", To: "\xff"}
	return store.FindQuery{Kind: kind, Index: Expire, Range: longer, Limit: limit}
}

// Split divides sorted entries into those of declared indexes and the marks.
func Split(entries []store.IndexEntry) (declared, marks []store.IndexEntry) {
	i, _ := Search(entries, prefix)
	return entries[:i], entries[i:]
}

// Equal reports whether entries has exactly these marks.
func Equal(entries, marks []store.IndexEntry) bool {
	_, own := Split(entries)
	return slices.Equal(own, marks)
}

// Replace returns entries with other marks. It modifies neither argument, but may return one.
func Replace(entries, marks []store.IndexEntry) []store.IndexEntry {
	declared, _ := Split(entries)
	switch {
	case len(marks) == 0:
		return declared
	case len(declared) == 0:
		return marks
	}
	return slices.Concat(declared, marks)
}

// Search returns the position that the entry of a stored name has in entries, or at which it would be inserted.
func Search(entries []store.IndexEntry, name string) (i int, exists bool) {
	return slices.BinarySearchFunc(entries, name, func(e store.IndexEntry, name string) int {
		return strings.Compare(e.Index, name)
	})
}
