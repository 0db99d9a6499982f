package rows

import (
	"slices"
	"strings"

	"github.com/meshnode/meshnode/entity/store"
)

// Stage identifies collections that several commits fill, and that then replace all others of their entity. It is
// random. Their ids are those that differ from it only in the last byte.
//
// Invariant: until the switch, the directory has only a marker for them, which is an entry with a name that no handler
// can use. So nothing reads their rows, and the next stage discards them if this one is abandoned.
type Stage uint64

// markerPrefix starts the name of a marker, which therefore sorts first. The note follows.
const markerPrefix = "\x00"

// Staged returns the unfinished stage and its note, or 0.
func (d *Directory) Staged() (s Stage, note string) {
	if all := d.All(); len(all) > 0 {
		if note, ok := strings.CutPrefix(all[0].Name, markerPrefix); ok {
			return Stage(all[0].id), note
		}
	}
	return 0, ""
}

// Visible is All without the marker of a stage.
func (d *Directory) Visible() []Collection {
	if s, _ := d.Staged(); s != 0 {
		return d.All()[1:]
	}
	return d.All()
}

// Damaged reports whether the stored directory cannot be parsed.
func (d *Directory) Damaged() bool { return d.check() != nil }

// Locate returns the position in Visible of a stored row's collection, and the row. ok is false if no handler can read it.
func (d *Directory) Locate(r store.Row) (collection int, row Row, ok bool) {
	for i, c := range d.Visible() {
		switch {
		case !c.keys().Contains(r.Key):
		case !c.List:
			return i, Row{Key: r.Key[prefixSize:], Value: r.Value}, true
		case isListKey(r.Key):
			return i, Row{Index: indexOf(r.Key), Value: r.Value}, true
		}
	}
	return 0, Row{}, false
}

// CheckCollections fails unless an entity can have these collections.
func CheckCollections(all []Collection) error {
	if len(all) > maxCollections {
		return invalid("%d collections; want at most %d", len(all), maxCollections)
	}
	seen := map[string]bool{}
	for _, c := range all {
		if err := CheckName(c.Name); err != nil {
			return err
		}
		if seen[c.Name] || c.First < 0 || c.Next < c.First {
			return invalid("the collection %q occurs twice, or its indexes are out of range", c.Name)
		}
		seen[c.Name] = true
	}
	return nil
}

// CheckRow fails unless the collection can have the row.
func (c Collection) CheckRow(row Row) error {
	switch {
	case len(row.Value) == 0 || len(row.Value) > maxValueBytes+valueHeaderBytes:
		return invalid("a row of %d bytes in %q; want 1 to %d", len(row.Value), c.Name, maxValueBytes)
	case !c.List:
		return checkKey(row.Key)
	case row.Index < c.First || row.Index >= c.Next:
		return invalid("the index %d in %q; want %d to %d", row.Index, c.Name, c.First, c.Next-1)
	}
	return nil
}

// nth returns c as the stage's collection number i.
func (s Stage) nth(i int, c Collection) Collection {
	c.id = uint64(s)/maxCollections*maxCollections + uint64(i)
	return c
}

// Rows returns the stored form of rows. byCollection has at most one element for each of all.
func (s Stage) Rows(all []Collection, byCollection [][]Row) ([]store.Row, error) {
	if len(byCollection) > len(all) {
		return nil, invalid("rows of an unknown collection")
	}
	var written Layer
	for i, batch := range byCollection {
		c := s.nth(i, all[i])
		for _, row := range batch {
			if err := c.CheckRow(row); err != nil {
				return nil, err
			}
			key := c.prefix() + row.Key
			if c.List {
				key = listKey(c.prefix(), row.Index)
			}
			written.Write(store.Row{Key: key, Value: row.Value})
		}
	}
	return written.Written(), CheckCollections(all)
}

// Begin returns d with the marker of s, and the rows to discard.
func (s Stage) Begin(d *Directory, note string) (*Directory, []store.Range) {
	marker := Collection{Name: markerPrefix + note, id: uint64(s)}
	return newDirectory(append([]Collection{marker}, d.Visible()...)), s.abandoned(d)
}

// Switch returns the directory that replaces d, and the rows to discard.
func (s Stage) Switch(d *Directory, all []Collection) (*Directory, []store.Range) {
	next := make([]Collection, len(all))
	for i, c := range all {
		next[i] = s.nth(i, c)
	}
	slices.SortFunc(next, func(a, b Collection) int { return strings.Compare(a.Name, b.Name) })
	discard := s.abandoned(d)
	for _, c := range d.Visible() {
		if !isEmpty(c.keys()) {
			discard = append(discard, c.keys())
		}
	}
	return newDirectory(next), discard
}

// Switched reports whether d has a collection of s.
func (s Stage) Switched(d *Directory) bool {
	return slices.ContainsFunc(d.Visible(), func(c Collection) bool { return c.id/maxCollections == uint64(s)/maxCollections })
}

// abandoned returns the rows of another stage that d has.
func (s Stage) abandoned(d *Directory) (ranges []store.Range) {
	other, _ := d.Staged()
	if other == 0 || other == s {
		return nil
	}
	for _, c := range []Collection{{List: asList}, {List: asMap}} {
		last := other.nth(maxCollections-1, c)
		ranges = append(ranges, store.Range{From: other.nth(0, c).prefix(), To: last.prefix() + afterText})
	}
	return ranges
}
