package store

// Row is an element of an entity's ordered map. The entity's version guards all its rows.
type Row struct {
	Key   string // 1 to MaxRowKey bytes
	Value []byte // in Change.Rows, an empty one deletes the row
}

// Range selects the strings from From up to, but not including, To. It is empty unless From < To.
type Range struct{ From, To string }

// Contains reports whether s is in the range.
func (r Range) Contains(s string) bool { return r.From <= s && s < r.To }

// PageBytes is the size of keys and values at which a page of rows ends, including the row that reaches it.
const PageBytes = 1 << 20

// RowQuery selects a page of an entity's rows. Its cost does not grow with the number of other rows.
type RowQuery struct {
	Range        // of the keys
	Reverse bool // start at the highest key
	Limit   int  // 0 reads only the entity's version
}

// Full reports whether a page has reached Limit or PageBytes, so that more rows may follow it.
func (q RowQuery) Full(page []Row) bool {
	size := 0
	for i := range page {
		size += len(page[i].Key) + len(page[i].Value)
	}
	return len(page) >= q.Limit || size >= PageBytes
}

// IndexEntry is an entity's value in one index of its kind.
type IndexEntry struct {
	Index string // 1 to MaxIndexName bytes, which include the index's version
	// Value has at most MaxIndexValue bytes. If it is empty, the entity is indexed, but Find never returns it.
	Value string
}

// FindQuery selects a page of an index, which is ordered by value and then by key.
type FindQuery struct {
	Kind, Index string
	Range              // of the values
	Reverse     bool   // start at the highest value and key
	After       *Match // if set, only what follows it in the query's order
	Limit       int    // must be positive
}

// Match is an entity that Find has found.
type Match struct{ Value, Key string }

// Matches is the result of Store.Find. Both fields describe the same instant.
type Matches struct {
	Page       []Match
	Incomplete bool // an entity of the kind has no IndexEntry for the index
}
