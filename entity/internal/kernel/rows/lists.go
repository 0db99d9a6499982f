package rows

import (
	"math"

	"github.com/meshnode/meshnode/entity/store"
)

// End follows the last index of every list.
const End = math.MaxInt64

// Push appends a row to a list, and returns its index.
func (t *Txn) Push(name string, value []byte) (int64, error) {
	c, err := t.open(name, asList)
	if err != nil {
		return 0, err
	}
	index := c.Next
	c.Next++
	return index, t.write(c, listKey(c.prefix(), index), value)
}

// At returns the row of a list with this index, if there is one.
func (t *Txn) At(name string, index int64) ([]Row, error) {
	to := min(index, End-1) + 1 // index+1 could overflow.
	return t.Slice(name, index, to, 1, false)
}

// Slice returns the rows of a list with the indexes from from up to, but not including, to. limit may be 0 for none.
func (t *Txn) Slice(name string, from, to int64, limit int, reverse bool) ([]Row, error) {
	c, err := t.open(name, asList)
	if err != nil {
		return nil, err
	}
	if lowest := min(from, to); lowest < 0 {
		return nil, invalid("the index %d in %q; want 0 or more", lowest, name)
	}

	keys := c.between(max(from, c.First), min(to, c.Next))
	return t.readAll(c, store.RowQuery{Range: keys, Limit: limit, Reverse: reverse})
}

// Length returns the number of rows of a list.
func (t *Txn) Length(name string) (int64, error) {
	c, err := t.open(name, asList)
	return c.Next - c.First, err
}

// Trim deletes all but the last keep rows of a list.
func (t *Txn) Trim(name string, keep int64) error {
	if keep < 0 {
		return invalid("cannot keep %d rows of %q; want 0 or more", keep, name)
	}
	c, err := t.open(name, asList)
	if err != nil {
		return err
	}

	first := c.Next - keep
	if first <= c.First {
		return nil
	}
	i, _ := search(t.collections, name) // The list has rows, so it is in the directory.
	t.collections[i].First = first
	t.discard = AppendRange(t.discard, c.between(c.First, first))
	return nil
}
