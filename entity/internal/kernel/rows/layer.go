package rows

import (
	"slices"
	"strings"

	"github.com/google/btree"

	"github.com/meshnode/meshnode/entity/store"
)

// Source reads the rows of one entity at one version. The query is within one collection, and is not empty.
type Source func(store.RowQuery) (Page, error)

// Page answers the beginning of a query. The values of its rows are immutable.
//
// Invariant: Rows has all rows of the query's range that are not in Rest, in the query's order and at most
// its Limit. Rest is smaller than that range.
type Page struct {
	Rows []store.Row
	// Rest is the part of the query's range that the page does not answer. It is empty if there is none.
	Rest store.Range
}

func isEmpty(r store.Range) bool { return r.From >= r.To }

// PageOf returns the page for the rows with which a store has answered q.
func PageOf(q store.RowQuery, found []store.Row) Page {
	if !q.Full(found) {
		return Page{Rows: found}
	}
	return pageUntil(q, found)
}

// pageUntil returns the page that ends with the last of the rows.
func pageUntil(q store.RowQuery, found []store.Row) Page {
	last := found[len(found)-1].Key
	return Page{Rows: found, Rest: after(q, rangeOf(last))}
}

// after returns what follows read in the range and the order of q.
func after(q store.RowQuery, read store.Range) store.Range {
	if q.Reverse {
		return store.Range{From: q.From, To: read.From}
	}
	return store.Range{From: read.To, To: q.To}
}

// covered returns the range whose rows the page has.
func (p Page) covered(q store.RowQuery) store.Range {
	switch {
	case isEmpty(p.Rest):
		return q.Range
	case q.Reverse:
		return store.Range{From: p.Rest.To, To: q.To}
	}
	return store.Range{From: q.From, To: p.Rest.From}
}

// IsCompleteList reports whether the page is of a list, and has a row for each index that it covers.
func (p Page) IsCompleteList(q store.RowQuery) bool {
	covered := p.covered(q)
	if !isListKey(covered.From) || !isListKey(covered.To) {
		return false
	}
	indexes := indexOf(covered.To) - indexOf(covered.From)
	return indexes == int64(len(p.Rows))
}

// span is a range with at most one row, whose key is the first of the range.
type span struct {
	store.Range
	// value is that of the row, or empty if there is no row.
	value []byte
}

// spanOverheadBytes is about the memory of a span without its keys and its value.
const spanOverheadBytes = 96

// size estimates the memory of the span in bytes. Its two keys have about the same length.
func (s span) size() int { return spanOverheadBytes + 2*len(s.From) + len(s.value) }

func (s span) hasRow() bool { return len(s.value) > 0 }

func (s span) row() store.Row { return store.Row{Key: s.From, Value: s.value} }

// spanAt returns the value with which to look up the span that starts at key.
func spanAt(key string) span { return span{Range: store.Range{From: key}} }

// newSpanTree returns an empty tree that is ordered by the spans' first keys.
func newSpanTree() *btree.BTreeG[span] {
	const degree = 16
	less := func(a, b span) bool { return a.From < b.From }
	// Most layers are small and short-lived, so the default free list would only cost memory.
	return btree.NewWithFreeListG(degree, less, btree.NewFreeListG[span](0))
}

// Layer knows the rows of some ranges: those that were written, or in a cache also read. The zero value knows
// none. It may be read concurrently.
//
// Invariant: its spans do not overlap.
type Layer struct {
	// spans is nil before the first insert. Read it with spansOf.
	spans any
	// size is the sum of the spans' sizes.
	size int
}

// spansOf returns a layer's tree. No field or method of Layer has that type, because every package that reaches
// a Layer would then compile the tree again.
func spansOf(l *Layer) *btree.BTreeG[span] { return l.spans.(*btree.BTreeG[span]) }

// walk visits the spans that overlap q's range, in its order, until visit returns false.
func (l *Layer) walk(q store.RowQuery, visit func(span) bool) {
	if l.spans == nil {
		return
	}

	if q.Reverse {
		spansOf(l).DescendLessOrEqual(spanAt(q.To), func(s span) bool {
			if s.From == q.To {
				return true // The range excludes its upper bound, so skip this span.
			}
			return s.To > q.From && visit(s)
		})
		return
	}

	// One span may start before the range, and reach into it.
	first := spanAt(q.From)
	spansOf(l).DescendLessOrEqual(first, func(s span) bool {
		if s.To > q.From {
			first = s
		}
		return false
	})
	spansOf(l).AscendRange(first, spanAt(q.To), visit)
}

// insert adds a span that overlaps no other, unless it is empty.
func (l *Layer) insert(s span) {
	if l.spans == nil {
		l.spans = newSpanTree()
	}
	if !isEmpty(s.Range) {
		spansOf(l).ReplaceOrInsert(s)
		l.size += s.size()
	}
}

// forget removes what the layer knows about a range.
func (l *Layer) forget(r store.Range) {
	var overlapping []span
	l.walk(store.RowQuery{Range: r}, func(s span) bool {
		overlapping = append(overlapping, s)
		return true
	})

	for _, s := range overlapping {
		spansOf(l).Delete(s)
		l.size -= s.size()

		// Keep the parts of the span below and above the range. Either may be empty.
		l.insert(span{Range: store.Range{From: s.From, To: r.From}, value: s.value})
		l.insert(span{Range: store.Range{From: r.To, To: s.To}})
	}
}

// Write sets rows, and marks those with an empty value as deleted.
func (l *Layer) Write(written ...store.Row) {
	for _, row := range written {
		s := span{Range: rangeOf(row.Key), value: row.Value}
		l.forget(s.Range)
		l.insert(s)
	}
}

// Written returns the last Write of each key, in order.
func (l *Layer) Written() (written []store.Row) {
	everything := store.RowQuery{Range: store.Range{To: afterText}}
	l.walk(everything, func(s span) bool {
		written = append(written, s.row())
		return true
	})
	return written
}

// known answers as much of the beginning of q as the layer can by itself, and reports whether that is any.
func (l *Layer) known(q store.RowQuery) (page Page, ok bool) {
	page.Rest = q.Range
	l.walk(q, func(s span) bool {
		// The answer ends at the first gap between two spans, because the layer does not know what is there.
		adjacent := s.From <= page.Rest.From
		if q.Reverse {
			adjacent = s.To >= page.Rest.To
		}
		if !adjacent {
			return false
		}

		if s.hasRow() && q.Contains(s.From) {
			page.Rows = append(page.Rows, s.row())
		}
		page.Rest = after(q, s.Range)
		return len(page.Rows) < q.Limit
	})
	return page, page.Rest != q.Range
}

// Over returns the source that has the layer's writes, and otherwise the rows of below. If below is nil, there are no
// other rows.
func (l *Layer) Over(below Source) Source {
	return func(q store.RowQuery) (page Page, err error) {
		if known, ok := l.known(q); ok {
			return known, nil
		}
		if below != nil {
			page, err = below(q)
		}
		if err != nil || l.spans == nil {
			return page, err
		}
		return l.overlay(q, page), nil
	}
}

// overlay applies the layer's writes to a page that answers q. It reuses the memory of page.Rows.
func (l *Layer) overlay(q store.RowQuery, page Page) Page {
	overwritten := func(row store.Row) bool { return spansOf(l).Has(spanAt(row.Key)) }
	merged := slices.DeleteFunc(page.Rows, overwritten)

	// Only the first q.Limit rows of the layer can be among the first q.Limit of the result.
	enough := len(merged) + q.Limit
	l.walk(store.RowQuery{Range: page.covered(q), Reverse: q.Reverse}, func(s span) bool {
		if s.hasRow() {
			merged = append(merged, s.row())
		}
		return len(merged) < enough
	})

	slices.SortFunc(merged, func(a, b store.Row) int { return strings.Compare(a.Key, b.Key) })
	if q.Reverse {
		slices.Reverse(merged)
	}
	if len(merged) >= q.Limit {
		return pageUntil(q, merged[:q.Limit])
	}
	return Page{Rows: merged, Rest: page.Rest}
}
