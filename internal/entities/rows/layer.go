package rows

import (
	"slices"
	"strings"

	"github.com/google/btree"

	"github.com/meshnode/meshnode/store"
)

// Source reads the rows of one entity at one version. The query is within one collection, and is not empty.
type Source func(store.RowQuery) (Page, error)

// Page answers the beginning of a query. The values of its rows are immutable.
//
// Invariant: Rows has all rows of the query's range that are not in Rest, in the query's order and at most
// its Limit. Rest is smaller than that range.
type Page struct {
	Rows []store.Row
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
	return Page{found, after(q, store.Range{From: last, To: successor(last)})}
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
	r := p.covered(q)
	return isListKey(r.From) && isListKey(r.To) && indexOf(r.To)-indexOf(r.From) == int64(len(p.Rows))
}

// span is a range with at most one row, which has its first key.
type span struct {
	store.Range
	value []byte // empty if there is no row
}

// spanOverhead is about the memory of a span without its bytes.
const spanOverhead = 96

func (s span) size() int { return spanOverhead + 2*len(s.From) + len(s.value) }

// Layer knows the rows of some ranges: those that were written, or in a cache also read. The zero value knows
// none. It may be read concurrently.
//
// Invariant: its spans do not overlap.
type Layer struct {
	spans *btree.BTreeG[span]
	size  int // of the spans
}

func at(key string) span { return span{Range: store.Range{From: key}} }

// walk visits the spans that overlap q's range, in its order, until visit returns false.
func (l *Layer) walk(q store.RowQuery, visit func(span) bool) {
	switch {
	case l.spans == nil:
	case q.Reverse:
		l.spans.DescendLessOrEqual(at(q.To), func(s span) bool { return s.From == q.To || s.To > q.From && visit(s) })
	default:
		first := at(q.From)
		l.spans.DescendLessOrEqual(first, func(s span) bool {
			if s.To > q.From {
				first = s
			}
			return false
		})
		l.spans.AscendRange(first, at(q.To), visit)
	}
}

// insert adds a span that overlaps no other, unless it is empty.
func (l *Layer) insert(s span) {
	if l.spans == nil {
		l.spans = btree.NewWithFreeListG(16, func(a, b span) bool { return a.From < b.From }, btree.NewFreeListG[span](0))
	}
	if !isEmpty(s.Range) {
		l.spans.ReplaceOrInsert(s)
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
		l.spans.Delete(s)
		l.size -= s.size()
		l.insert(span{store.Range{From: s.From, To: r.From}, s.value})
		l.insert(span{Range: store.Range{From: r.To, To: s.To}})
	}
}

// Write sets rows, and marks those with an empty value as deleted.
func (l *Layer) Write(written ...store.Row) {
	for _, row := range written {
		s := span{store.Range{From: row.Key, To: successor(row.Key)}, row.Value}
		l.forget(s.Range)
		l.insert(s)
	}
}

// Written returns the last Write of each key, in order.
func (l *Layer) Written() (written []store.Row) {
	l.walk(store.RowQuery{Range: store.Range{To: afterText}}, func(s span) bool {
		written = append(written, store.Row{Key: s.From, Value: s.value})
		return true
	})
	return written
}

// known answers as much of the beginning of q as the layer can by itself, and reports whether that is any.
func (l *Layer) known(q store.RowQuery) (page Page, ok bool) {
	page.Rest = q.Range
	l.walk(q, func(s span) bool {
		if q.Reverse && s.To < page.Rest.To || !q.Reverse && s.From > page.Rest.From { // a gap
			return false
		}
		if len(s.value) > 0 && q.Contains(s.From) {
			page.Rows = append(page.Rows, store.Row{Key: s.From, Value: s.value})
		}
		page.Rest = after(q, s.Range)
		return len(page.Rows) < q.Limit
	})
	return page, page.Rest != q.Range
}

// Over returns the source that has the layer's writes, and otherwise the rows of below. nil has none.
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

func (l *Layer) overlay(q store.RowQuery, page Page) Page {
	merged := slices.DeleteFunc(page.Rows, func(row store.Row) bool { return l.spans.Has(at(row.Key)) })
	limit := len(merged) + q.Limit
	l.walk(store.RowQuery{Range: page.covered(q), Reverse: q.Reverse}, func(s span) bool {
		if len(s.value) > 0 {
			merged = append(merged, store.Row{Key: s.From, Value: s.value})
		}
		return len(merged) < limit
	})
	slices.SortFunc(merged, func(a, b store.Row) int { return strings.Compare(a.Key, b.Key) })
	if q.Reverse {
		slices.Reverse(merged)
	}
	if len(merged) >= q.Limit {
		return pageUntil(q, merged[:q.Limit])
	}
	return Page{merged, page.Rest}
}
