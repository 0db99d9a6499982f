package rows

import (
	"bytes"
	"iter"
	"maps"
	"slices"

	"github.com/meshnode/meshnode/entity/store"
)

// Table holds all rows of an in-memory entity, by the prefix of their collection. nil is empty. It may be read
// concurrently.
//
// Invariant: each span of its layers has a row. Nothing lies below a table, so a deleted row needs no span.
type Table map[string]*Layer

// Read is a Source.
func (t Table) Read(q store.RowQuery) (Page, error) {
	layer := t[q.From[:prefixSize]]
	if layer == nil {
		return Page{}, nil
	}
	return layer.overlay(q, Page{}), nil
}

// Size estimates the memory of the rows, in bytes.
func (t Table) Size() (size int) {
	for _, layer := range t {
		size += layer.size
	}
	return size
}

// Set adds a row, or deletes it if its value is empty. It ignores a key that no collection can have.
func (t *Table) Set(row store.Row) {
	if len(row.Key) <= prefixSize {
		return
	}
	if *t == nil {
		*t = Table{}
	}
	prefix := row.Key[:prefixSize]
	layer := (*t)[prefix]
	if layer == nil {
		layer = new(Layer)
		(*t)[prefix] = layer
	}

	layer.Write(row)
	if len(row.Value) == 0 {
		layer.forget(rangeOf(row.Key))
	}
}

// Apply commits the writes of a run, after which the entity has the collections d.
func (t *Table) Apply(w *Writes, d *Directory) {
	for _, row := range w.Rows {
		t.Set(row)
	}

	for _, keys := range w.Discard {
		prefix := keys.From[:prefixSize]
		layer := (*t)[prefix]
		if layer == nil {
			continue
		}
		cleared := !slices.ContainsFunc(d.All(), func(c Collection) bool { return c.prefix() == prefix })
		if cleared {
			delete(*t, prefix)
		} else {
			layer.forget(keys)
		}
	}
}

// MaxGrowth returns an upper bound of the bytes that the writes add to the Size of any table. w may be nil.
func (w *Writes) MaxGrowth() (bytes int) {
	if w == nil {
		return 0
	}
	for _, row := range w.Rows {
		bytes += span{Range: store.Range{From: row.Key}, value: row.Value}.size()
	}
	return bytes
}

// Clone returns a snapshot, at a cost that is the same for any number of rows. It must not run concurrently
// with a change or with itself.
func (t Table) Clone() Table {
	clone := maps.Clone(t)
	for prefix, layer := range t {
		clone[prefix] = &Layer{spans: spansOf(layer).Clone(), size: layer.size}
	}
	return clone
}

// Rows iterates over the rows of a collection, in order.
func (t Table) Rows(c Collection) iter.Seq[store.Row] {
	return func(yield func(store.Row) bool) {
		if layer := t[c.prefix()]; layer != nil {
			layer.walk(store.RowQuery{Range: c.keys()}, func(s span) bool { return yield(s.row()) })
		}
	}
}

// Copy is the collections of one copy of an in-memory entity.
type Copy struct {
	*Directory
	Table
	// Base is the latest earlier directory that another copy may have too.
	Base *Directory
}

// inherited reports whether the row of a list is older than the copy's own changes.
func (c Copy) inherited(row store.Row) bool {
	return slices.ContainsFunc(c.Base.All(), func(base Collection) bool { return base.keys().Contains(row.Key) })
}

// Union combines two copies that have both changed. A map gets the rows of both, and for a key in both that of
// newer. A list gets the rows of older, and then those that only newer has. If a name is a map in one and a
// list in the other, newer wins.
func Union(newer, older Copy) Copy {
	collections := slices.Clone(older.All())
	table := older.Clone()
	for _, from := range newer.All() {
		i, exists := search(collections, from.Name)
		if exists && collections[i].List != from.List {
			delete(table, collections[i].prefix())
			collections = slices.Delete(collections, i, i+1)
			exists = false
		}
		if !exists {
			empty := from
			empty.Next = empty.First
			collections = slices.Insert(collections, i, empty)
		}

		to := &collections[i]
		for row := range newer.Rows(from) {
			if !to.List {
				table.Set(store.Row{Key: to.prefix() + row.Key[prefixSize:], Value: row.Value})
				continue
			}
			if to.id == from.id && isCommon(row, newer, older, to.First) {
				continue
			}
			table.Set(store.Row{Key: listKey(to.prefix(), to.Next), Value: row.Value})
			to.Next++
		}
	}
	return Copy{Directory: newDirectory(collections), Table: table}
}

// isCommon reports whether a row of a list in newer belongs to the common history of both copies, so that a union
// must not append it again. olderFirst is the list's first index in older.
func isCommon(row store.Row, newer, older Copy, olderFirst int64) bool {
	if !newer.inherited(row) || !older.inherited(row) {
		return false
	}
	trimmedByOlder := indexOf(row.Key) < olderFirst
	return trimmedByOlder || older.has(row)
}

// has reports whether the table has a row with this key and value.
func (t Table) has(row store.Row) bool {
	page, _ := t.Read(store.RowQuery{Range: rangeOf(row.Key), Limit: 1})
	return len(page.Rows) == 1 && bytes.Equal(page.Rows[0].Value, row.Value)
}
