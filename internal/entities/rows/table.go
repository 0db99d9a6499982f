package rows

import (
	"bytes"
	"iter"
	"maps"
	"slices"

	"github.com/meshnode/meshnode/store"
)

// Table holds all rows of an in-memory entity, by the prefix of their collection. nil is empty. It may be read
// concurrently.
type Table map[string]*Layer

// Read is a Source.
func (t Table) Read(q store.RowQuery) (Page, error) {
	if l := t[q.From[:prefixSize]]; l != nil {
		return l.overlay(q, Page{}), nil
	}
	return Page{}, nil
}

// Size estimates the memory of the rows, in bytes.
func (t Table) Size() (bytes int) {
	for _, l := range t {
		bytes += l.size
	}
	return bytes
}

// Set adds a row, or deletes it if its value is empty. It ignores a key that no collection can have.
func (t *Table) Set(row store.Row) {
	if len(row.Key) <= prefixSize {
		return
	}
	if *t == nil {
		*t = Table{}
	}
	l := (*t)[row.Key[:prefixSize]]
	if l == nil {
		l = new(Layer)
		(*t)[row.Key[:prefixSize]] = l
	}
	if l.Write(row); len(row.Value) == 0 {
		l.forget(store.Range{From: row.Key, To: successor(row.Key)})
	}
}

// Apply commits the writes of a run, after which the entity has the collections d.
func (t *Table) Apply(w *Writes, d *Directory) {
	for _, row := range w.Rows {
		t.Set(row)
	}
	for _, keys := range w.Discard {
		prefix := keys.From[:prefixSize]
		if l := (*t)[prefix]; l != nil && slices.ContainsFunc(d.All(), func(c Collection) bool { return c.prefix() == prefix }) {
			l.forget(keys)
		} else {
			delete(*t, prefix)
		}
	}
}

// Clone returns a snapshot, at a cost that is the same for any number of rows. It must not run concurrently
// with a change or with itself.
func (t Table) Clone() Table {
	clone := maps.Clone(t)
	for prefix, l := range t {
		clone[prefix] = &Layer{l.spans.Clone(), l.size}
	}
	return clone
}

// Rows iterates over the rows of a collection, in order.
func (t Table) Rows(c Collection) iter.Seq[store.Row] {
	return func(yield func(store.Row) bool) {
		if l := t[c.prefix()]; l != nil {
			l.walk(store.RowQuery{Range: c.keys()}, func(s span) bool { return yield(store.Row{Key: s.From, Value: s.value}) })
		}
	}
}

// Copy is the collections of one copy of an in-memory entity.
type Copy struct {
	*Directory
	Table
	Base *Directory // the latest earlier one that another copy may have too
}

// inherited reports whether the row of a list is older than the copy's own changes.
func (c Copy) inherited(row store.Row) bool {
	return slices.ContainsFunc(c.Base.All(), func(base Collection) bool { return base.keys().Contains(row.Key) })
}

// Union combines two copies that have both changed. A map gets the rows of both, and for a key in both that of
// newer. A list gets the rows of older, and then those that only newer has. If a name is a map in one and a
// list in the other, newer wins.
func Union(newer, older Copy) Copy {
	collections, table := slices.Clone(older.All()), older.Clone()
	for _, from := range newer.All() {
		i, exists := search(collections, from.Name)
		if exists && collections[i].List != from.List {
			delete(table, collections[i].prefix())
			collections, exists = slices.Delete(collections, i, i+1), false
		}
		if !exists {
			collections = slices.Insert(collections, i, Collection{Name: from.Name, List: from.List, First: from.First, Next: from.First, id: from.id})
		}
		to := &collections[i]
		for row := range newer.Rows(from) {
			switch {
			case !to.List:
				table.Set(store.Row{Key: to.prefix() + row.Key[prefixSize:], Value: row.Value})
			case to.id == from.id && newer.inherited(row) && older.inherited(row) && (indexOf(row.Key) < to.First || older.has(row)): // of their common history
			default:
				table.Set(store.Row{Key: listKey(to.prefix(), to.Next), Value: row.Value})
				to.Next++
			}
		}
	}
	return Copy{Directory: newDirectory(collections), Table: table}
}

// has reports whether the table has a row with this key and value.
func (t Table) has(row store.Row) bool {
	page, _ := t.Read(store.RowQuery{Range: store.Range{From: row.Key, To: successor(row.Key)}, Limit: 1})
	return len(page.Rows) == 1 && bytes.Equal(page.Rows[0].Value, row.Value)
}
