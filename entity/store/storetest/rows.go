package storetest

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/entity/store"
)

// awkward returns sorted strings that break careless escaping, collations and the arithmetic of prefixes.
func awkward() []string {
	return []string{"", "\x00", "\x00\x00", "\x00\x01", "\x00\xff", "\x01", "B", "a", "a\x00", "a\x00b", "ab", "a\xff", "é", "\xff", "\xff\xff"}
}

// everything contains all row keys and index values of the suite.
func everything() store.Range { return store.Range{To: "\xff\xff\xff"} }

func allRows() store.RowQuery { return store.RowQuery{Range: everything(), Limit: math.MaxInt32} }

func rowsOf(value string, keys ...string) (rows []store.Row) {
	for _, key := range keys {
		rows = append(rows, store.Row{Key: key, Value: []byte(value)})
	}
	return rows
}

// numbered returns n rows with the keys 0000, 0001 and so on.
func numbered(value string, n int) (rows []store.Row) {
	for i := range n {
		rows = append(rows, rowsOf(value, fmt.Sprintf("%04d", i))...)
	}
	return rows
}

func (h *harness) rows(id store.EntityID, q store.RowQuery) []store.Row {
	h.t.Helper()
	return h.load(store.Read{Type: store.ReadRows, Entity: id, Rows: q})[0].Rows
}

// exportedRows returns the rows of all entities, ordered by key.
func (h *harness) exportedRows() (rows []store.Row) {
	h.t.Helper()
	for _, item := range h.export(nil) {
		if item.Row != nil {
			rows = append(rows, *item.Row)
		}
	}
	slices.SortFunc(rows, func(a, b store.Row) int { return strings.Compare(a.Key, b.Key) })
	return rows
}

func testRowQueries(h *harness) {
	a := entity("a")
	all := rowsOf("\x00\xff", awkward()[1:]...)
	for _, other := range []store.EntityID{entity(""), entity("a\x00"), entity("aa"), {Kind: kind + "a"}, {Kind: "other", Key: "a"}} {
		h.write(store.Change{Entity: other, Op: store.Put, Rows: rowsOf("other", awkward()[1:]...)})
	}
	h.equal("rows of an absent entity", len(h.rows(a, allRows())), 0)
	v := h.write(store.Change{Entity: a, Op: store.Put, Schema: 7, State: []byte("state"), Meta: []byte("meta"), Indexes: indexed("value"), Rows: all})
	for _, from := range awkward() {
		var reads []store.Read
		for _, to := range append(awkward(), everything().To) {
			for i, limit := range []int{0, 0, 1, 1, 3, 3, math.MaxInt32, math.MaxInt32} {
				q := store.RowQuery{Range: store.Range{From: from, To: to}, Reverse: i%2 == 1, Limit: limit}
				reads = append(reads, store.Read{Type: store.ReadRows, Entity: a, Known: v, Rows: q})
			}
		}
		for i, got := range h.load(reads...) {
			h.equal(fmt.Sprintf("rows for %#v", reads[i].Rows), got.Rows, selectRows(all, reads[i].Rows))
			h.equal("the record beside the rows", got.Record, store.Record{Entity: a, Version: v})
		}
	}
}

// A page ends with the row that reaches PageBytes, however many pages one Load reads.
func testRowPages(h *harness) {
	a := entity("a")
	all := numbered(strings.Repeat("v", store.PageBytes/2-len("0000")), 4)
	all[3].Value = all[3].Value[1:]
	h.write(store.Change{Entity: a, Op: store.Put, Rows: all})
	forward := store.Read{Type: store.ReadRows, Entity: a, Rows: allRows()}
	reverse := forward
	reverse.Rows.Reverse = true
	values := h.load(forward, reverse)
	h.equal("rows per page", []int{len(values[0].Rows), len(values[1].Rows)}, []int{2, 3})
	h.equal("a page of exactly PageBytes", values[0].Rows, all[:2])
	h.equal("a page that lacks a byte after two rows", values[1].Rows, []store.Row{all[3], all[2], all[1]})
	h.require(allRows().Full(all[:2]) && !allRows().Full(all[2:]), "RowQuery.Full disagrees with the pages")
}

func testDiscard(h *harness) {
	a := entity("a")
	all := numbered("value", 3000)
	h.write(store.Change{Entity: a, Op: store.Put, Rows: all[:2000], Discard: []store.Range{{To: "0001"}, {From: "2"}, {From: "3", To: "0"}}})
	h.equal("rows after a Put that discards one", h.exportedRows(), all[1:2000])
	h.write(store.Change{Entity: a, Op: store.Patch, Rows: all[2000:], Discard: []store.Range{{From: "1000", To: "2990"}, {From: "0010", To: "1500"}}})
	h.write(store.Change{Entity: a, Op: store.Patch, Discard: []store.Range{{From: "0010", To: "0011"}, {To: "0002"}}})
	for _, row := range h.exportedRows() {
		clear(row.Value) // the caller owns it
	}
	h.equal("exported rows", h.exportedRows(), slices.Concat(all[2:10], all[2990:]))
	h.equal("rows between discarded ranges", h.rows(a, store.RowQuery{Range: store.Range{From: "0002", To: "0010"}, Limit: 99}), all[2:10])
	kept := slices.DeleteFunc(h.rows(a, allRows()), func(r store.Row) bool { return r.Key < "0002" || r.Key >= "0010" && r.Key < "2990" })
	h.equal("the other rows of a read across discarded ranges", kept, slices.Concat(all[2:10], all[2990:]))
}

// Neither the rows nor the discarded ranges of a deleted entity affect its successor.
func testDeleteAndRecreate(h *harness) {
	a := entity("a")
	for _, oneBatch := range []bool{false, true} {
		h.write(store.Change{Entity: a, Op: store.Put, Meta: []byte("old"), Indexes: indexed("old"), Rows: numbered("old", 3000)})
		v := h.write(store.Change{Entity: a, Op: store.Patch, Discard: []store.Range{{To: "2000"}}})
		want := rowsOf("new", "0000", "1999", "2999")
		deletion := change(a, v, store.Delete)
		creation := txnOf(store.Change{Entity: a, Op: store.Put, Rows: want})
		if !oneBatch {
			h.apply(deletion)
			h.equal("rows and items after Delete", len(h.rows(a, allRows()))+len(h.export(nil)), 0)
			h.equal("the index after Delete", h.find(wholeIndex()), store.Matches{})
		}
		if !oneBatch || h.applied(h.commit(deletion, creation)) == 1 {
			h.apply(creation)
		}
		for range rounds / 2 { // a store may reclaim rows with each commit
			v = h.write(store.Change{Entity: a, Op: store.Patch})
			h.equal("rows", h.rows(a, allRows()), want)
		}
		h.equal("record", h.record(a), store.Record{Entity: a, Version: v})
		h.equal("exported rows", h.exportedRows(), want)
	}
}

func testLargestRowsAndIndexes(h *harness) {
	unused := string(noise(1 << 16)) // no part repeats another, so that compression gains nothing
	take := func(n int) (s string) {
		s = unused[:n]
		unused = unused[n:]
		return s
	}
	for _, text := range []func(int) string{take, func(n int) string { return strings.Repeat("\x00", n) }} {
		id := store.EntityID{Kind: text(store.MaxName), Key: text(store.MaxKey)}
		prefix := text(store.MaxRowKey - 1)
		c := store.Change{Entity: id, Op: store.Put, Meta: noise(100_000), Rows: rowsOf("value", prefix+"a", prefix+"b", prefix+"c")}
		c.Discard = []store.Range{{From: prefix + "c", To: prefix + "d"}}
		for i := range store.MaxIndexes {
			c.Indexes = append(c.Indexes, store.IndexEntry{Index: string(rune(i)) + text(store.MaxIndexName-1), Value: text(store.MaxIndexValue)})
		}
		v := h.write(c)
		h.equal("record", h.record(id), store.Record{Entity: id, Version: v, Meta: c.Meta, Indexes: c.Indexes})
		h.equal("rows", h.rows(id, store.RowQuery{Range: store.Range{From: prefix + "a\x00", To: prefix + "b\x00"}, Limit: 9}), c.Rows[1:2])
		h.equal("exported rows", h.exportedRows(), c.Rows[:2])
		for _, e := range c.Indexes {
			q := store.FindQuery{Kind: id.Kind, Index: e.Index, Range: store.Range{From: e.Value, To: e.Value + "\x00"}, Limit: 9}
			h.equal("matches", h.find(q), store.Matches{Page: []store.Match{{Value: e.Value, Key: id.Key}}})
			h.equal("entities without the index", len(h.scan(store.ScanQuery{Kind: id.Kind, Without: e.Index, Limit: 9})), 0)
		}
		h.apply(change(id, v, store.Delete))
	}
	txn := txnOf(store.Change{Entity: entity("a"), Op: store.Put, Rows: rowsOf("", "key")})
	value := noise(store.MaxTxnSize - txn.Size())
	txn.Changes[0].Rows[0].Value = value
	h.apply(txn)
	got := h.rows(entity("a"), allRows())
	h.require(len(got) == 1 && bytes.Equal(got[0].Value, value), "the largest row has changed")
}
