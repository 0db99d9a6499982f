package index

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/store"
)

// A mark is an entry that the runtime adds by itself. With marks, a store finds the entities that a migration has yet
// to change without reading the others. Their names sort after those of all declared indexes.
const (
	markPrefix = "~"
	maxMarks   = 2

	// ExpireMark has the expire for which the entity's expiry timer is set. An entity without that timer lacks it.
	ExpireMark = markPrefix + "expire"
)

// SchemaMark names the mark of the states that have a schema above 1. It has no value.
func SchemaMark(schema uint32) string {
	return markPrefix + "schema" + strconv.FormatUint(uint64(schema), 10)
}

// Marks returns the marks of an entity. There are none for schema 1 and no expire.
func Marks(schema uint32, expire time.Duration) (marks []store.IndexEntry) {
	if expire > 0 {
		marks = append(marks, store.IndexEntry{Index: ExpireMark, Value: encodeExpire(expire)})
	}
	if schema > 1 {
		marks = append(marks, store.IndexEntry{Index: SchemaMark(schema)})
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

// ExpireOf returns the value of the ExpireMark among entries, or 0.
func ExpireOf(entries []store.IndexEntry) time.Duration {
	i, found := search(entries, ExpireMark)
	if !found {
		return 0
	}
	expire, _ := strconv.ParseInt(entries[i].Value, 10, 64) // A damaged mark counts as none.
	return time.Duration(expire)
}

// ExpiringLater returns the query for the entities whose ExpireMark exceeds expire.
func ExpiringLater(kind string, expire time.Duration, limit int) store.FindQuery {
	longer := store.Range{From: encodeExpire(expire) + "\x00", To: afterText}
	return store.FindQuery{Kind: kind, Index: ExpireMark, Range: longer, Limit: limit}
}

// split divides sorted entries into those of declared indexes and the marks.
func split(entries []store.IndexEntry) (declared, marks []store.IndexEntry) {
	i, _ := search(entries, markPrefix)
	return entries[:i], entries[i:]
}

// HasMarks reports whether entries has exactly these marks.
func HasMarks(entries, marks []store.IndexEntry) bool {
	_, own := split(entries)
	return slices.Equal(own, marks)
}

// WithMarks returns entries with other marks. It modifies neither argument, but may return one.
func WithMarks(entries, marks []store.IndexEntry) []store.IndexEntry {
	declared, _ := split(entries)
	switch {
	case len(marks) == 0:
		return declared
	case len(declared) == 0:
		return marks
	}
	return slices.Concat(declared, marks)
}

// Merge adds the stored entries of a state to those that were just computed from it, as far as there is room. Another
// version of the app may still use them. The result has no marks.
func Merge(computed, stored []store.IndexEntry) []store.IndexEntry {
	declared, _ := split(stored)
	for _, entry := range declared {
		if !isAmbiguous(entry.Index) {
			computed = insert(computed, entry)
		}
	}
	return computed
}
