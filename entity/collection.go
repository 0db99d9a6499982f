package entity

import (
	"cmp"

	"github.com/meshnode/meshnode/entity/internal/kernel/rows"
	"github.com/meshnode/meshnode/entity/internal/statecodec"
	"github.com/meshnode/meshnode/rpc"
)

// Row is a value with its key: that of a Map, or the index in a List.
type Row[K, V any] struct {
	Key   K
	Value V
}

// collection is what Map and List share. K is string in a map, and int64 in a list.
type collection[K, V any] struct {
	kind, name string
	codec      *statecodec.Codec
}

func newCollection[K, V any](k *kind, name string) collection[K, V] {
	codec, err := statecodec.New[V](k.cfg.Name + ".row")
	err = cmp.Or(rows.CheckName(name), err)
	k.require(err == nil, "the collection %q: %v", name, err)
	return collection[K, V]{k.cfg.Name, name, codec}
}

// checked makes op fail in the handlers of another kind.
func (c collection[K, V]) checked(ctx *Context, op func(*rows.Txn) error) func(*rows.Txn) error {
	if ctx.run.Kind() == c.kind {
		return op
	}
	return func(*rows.Txn) error {
		return rpc.Errorf(rpc.FailedPrecondition, "the collection %q belongs to %s, not to %s", c.name, c.kind, ctx.run.Kind())
	}
}

func (c collection[K, V]) write(ctx *Context, op func(*rows.Txn) error) error {
	return ctx.run.WriteRows(c.checked(ctx, op))
}

func (c collection[K, V]) read(ctx *Context, op func(*rows.Txn) ([]rows.Row, error)) ([]Row[K, V], error) {
	var found []rows.Row
	if err := ctx.run.ReadRows(c.checked(ctx, func(t *rows.Txn) (err error) {
		found, err = op(t)
		return err
	})); err != nil {
		return nil, err
	}
	typed := make([]Row[K, V], len(found))
	for i, row := range found {
		switch key := any(&typed[i].Key).(type) {
		case *string:
			*key = row.Key
		case *int64:
			*key = row.Index
		}
		value, hasUnknown, invalid := c.codec.DecodeRow(row.Value)
		if invalid != nil {
			return nil, ctx.run.RowError(c.name, typed[i].Key, invalid)
		}
		if inMap := row.Key != ""; inMap && hasUnknown {
			ctx.run.RememberRow(c.name, row)
		}
		typed[i].Value = *value.(*V)
	}
	return typed, nil
}

func only[K, V any](found []Row[K, V], err error) (value V, ok bool, _ error) {
	if len(found) == 0 {
		return value, false, err
	}
	return found[0].Value, true, nil
}

// Map is a collection that each entity of a kind has beside its state: rows of type V, ordered bytewise by their
// keys. A handler reads and writes only the rows that it names, so its cost does not grow with the others. Writes
// commit with the call, which sees them at once. A value is a copy: after you modify it, Set it.
//
// A key has 1 to 1,024 bytes of UTF-8 without NUL; otherwise the error is InvalidArgument. A value has at most
// 1 MiB. One range, and all writes of one call, have at most 10,000 rows and 8 MiB. Beyond these limits the error
// is ResourceExhausted. A row that does not fit V is Internal, and a write in a query FailedPrecondition. After
// Unavailable, return: the call runs again or fails, whatever its handler does. A Map is immutable.
type Map[V any] struct{ c collection[string, V] }

// NewMap declares a map. Its name has 1 to 128 bytes. It panics if V would lose data, as New does for a state.
// An entity can use 256 collections.
func NewMap[V, S any](k Kind[S], name string) Map[V] {
	return Map[V]{newCollection[string, V](k.kind, name)}
}

// Get returns the value of a key, and whether there is one.
func (m Map[V]) Get(ctx *Context, key string) (value V, ok bool, err error) {
	return only(m.c.read(ctx, func(t *rows.Txn) ([]rows.Row, error) { return t.Get(m.c.name, key) }))
}

// Set adds or replaces a row. If the handler has read the row, it keeps the fields that V lacks, which newer code may have
// written. To drop those, Delete the row first.
func (m Map[V]) Set(ctx *Context, key string, value V) error {
	encoded, invalid := m.c.codec.EncodeValue(&value)
	if stored := ctx.run.RememberedRow(m.c.name, key); stored != nil && invalid == nil {
		encoded.Data, invalid = m.c.codec.KeepUnknown(stored, encoded.Data)
	}
	if invalid != nil {
		return ctx.run.RowError(m.c.name, key, invalid)
	}
	return m.c.write(ctx, func(t *rows.Txn) error { return t.Set(m.c.name, key, encoded.Data) })
}

// Delete removes a row, if there is one.
func (m Map[V]) Delete(ctx *Context, key string) error {
	ctx.run.ForgetRow(m.c.name, key)
	return m.c.write(ctx, func(t *rows.Txn) error { return t.Set(m.c.name, key, nil) })
}

// Clear removes all rows, at the same cost for any number.
func (m Map[V]) Clear(ctx *Context) error {
	ctx.run.ForgetRows(m.c.name)
	return m.c.write(ctx, func(t *rows.Txn) error { return t.Clear(m.c.name, false) })
}

// Range selects rows of a Map by their keys. Its zero fields select all.
type Range struct {
	Prefix  string
	From    string // inclusive
	To      string // exclusive
	After   string // the last key of the previous page, in either direction
	Limit   int    // up to 10,000
	Reverse bool   // start at the highest key
}

// Range returns the selected rows in order. If they are too many, it fails rather than omit any.
func (m Map[V]) Range(ctx *Context, r Range) ([]Row[string, V], error) {
	return m.c.read(ctx, func(t *rows.Txn) ([]rows.Row, error) { return t.Range(m.c.name, rows.Range(r)) })
}

// List is a collection that grows at its end. Its rows never change, and keep their indexes, which start at 0.
// Its costs, limits and errors are those of Map. A negative argument is InvalidArgument. A List is immutable.
type List[V any] struct{ c collection[int64, V] }

// NewList declares a list, like NewMap.
func NewList[V, S any](k Kind[S], name string) List[V] {
	return List[V]{newCollection[int64, V](k.kind, name)}
}

// Push appends a row, and returns its index.
func (l List[V]) Push(ctx *Context, value V) (index int64, err error) {
	encoded, invalid := l.c.codec.EncodeValue(&value)
	if invalid != nil {
		return 0, ctx.run.RowError(l.c.name, nil, invalid)
	}
	err = l.c.write(ctx, func(t *rows.Txn) (err error) {
		index, err = t.Push(l.c.name, encoded.Data)
		return err
	})
	return index, err
}

// Get returns the value at an index, and whether there is one.
func (l List[V]) Get(ctx *Context, index int64) (value V, ok bool, err error) {
	return only(l.c.read(ctx, func(t *rows.Txn) ([]rows.Row, error) { return t.At(l.c.name, index) }))
}

// Range returns the rows that exist from the index from up to, but not including, to.
func (l List[V]) Range(ctx *Context, from, to int64) ([]Row[int64, V], error) {
	return l.c.read(ctx, func(t *rows.Txn) ([]rows.Row, error) { return t.Slice(l.c.name, from, to, 0, false) })
}

// Last returns the last n values, or all if there are fewer. The oldest comes first.
func (l List[V]) Last(ctx *Context, n int) ([]V, error) {
	if n == 0 {
		return []V{}, nil
	}
	found, err := l.c.read(ctx, func(t *rows.Txn) ([]rows.Row, error) { return t.Slice(l.c.name, 0, rows.End, n, true) })
	values := make([]V, len(found))
	for i, row := range found {
		values[len(found)-1-i] = row.Value
	}
	return values, err
}

// Length returns the number of rows. After Trim, that is less than the next index.
func (l List[V]) Length(ctx *Context) (n int64, err error) {
	err = ctx.run.ReadRows(l.c.checked(ctx, func(t *rows.Txn) (err error) {
		n, err = t.Length(l.c.name)
		return err
	}))
	return n, err
}

// Trim removes all but the last keep rows, which keep their indexes.
func (l List[V]) Trim(ctx *Context, keep int64) error {
	return l.c.write(ctx, func(t *rows.Txn) error { return t.Trim(l.c.name, keep) })
}

// Clear removes all rows, at the same cost for any number. The next index is 0.
func (l List[V]) Clear(ctx *Context) error {
	return l.c.write(ctx, func(t *rows.Txn) error { return t.Clear(l.c.name, true) })
}
