package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/meshnode/meshnode/entity/store"
)

// loaded has the columns in which Load and Export receive a record of any type.
//
// Invariant: keys and values have the same length.
type loaded struct {
	// number is a version or an expiry.
	number int64
	schema uint32
	// data is a state, the value of a result or of a row, or a message.
	data []byte
	meta []byte
	// keys and values are those of index entries or of rows.
	keys   [][]byte
	values [][]byte
}

// scan reads the leading columns into dest, and the others into l.
func (l *loaded) scan(rows pgx.Rows, dest ...any) error {
	return rows.Scan(append(dest, &l.number, &l.schema, &l.data, &l.meta, &l.keys, &l.values)...)
}

func (l *loaded) record(id store.EntityID) store.Record {
	r := store.Record{
		Entity:  id,
		Version: store.Version(l.number),
		Schema:  l.schema,
		State:   orNil(l.data),
		Meta:    orNil(l.meta),
	}
	for i, name := range l.keys {
		r.Indexes = append(r.Indexes, store.IndexEntry{Index: string(name), Value: string(l.values[i])})
	}
	return r
}

func (l *loaded) result(call string) *store.Result {
	return &store.Result{Call: call, Value: orNil(l.data), Expires: time.UnixMicro(l.number).UTC()}
}

func (l *loaded) value(rows pgx.Rows, r *store.Read) (v store.Value, err error) {
	switch r.Type {
	case store.ReadEntity:
		v.Record = l.record(r.Entity)
	case store.ReadRows:
		v.Record.Version = store.Version(l.number)
		for i, key := range l.keys {
			v.Rows = append(v.Rows, store.Row{Key: string(key), Value: l.values[i]})
		}
	case store.ReadResult:
		v.Result = l.result(r.ID)
	case store.ReadMessage:
		v.Message = new(store.Message)
		*v.Message, err = decodeMessage(rows.TypeMap(), l.data)
	}
	return v, err
}

// scanValues sets values to the result of the routine load, and returns store time.
func scanValues(rows pgx.Rows, reads []store.Read, values []store.Value) (now time.Time, err error) {
	clear(values) // An earlier attempt may have set some.
	var l loaded
	var position int
	for rows.Next() {
		if err := l.scan(rows, &position); err != nil {
			return now, err
		}
		if position == 0 {
			now = time.UnixMicro(l.number).UTC()
			continue
		}
		if position > len(reads) {
			return now, fmt.Errorf("a value for read %d of %d", position, len(reads))
		}

		i := position - 1
		values[i], err = l.value(rows, &reads[i])
		if err != nil {
			return now, err
		}
	}
	return now, nil
}

// Load implements store.Store.
func (s *Store) Load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	var list array
	for i := range reads {
		r := &reads[i]
		list.record().
			int32(int(r.Type)).
			int(int64(r.Known)).
			int(int64(max(r.Rows.Limit, 0))).
			bool(r.Rows.Reverse).
			string(r.Entity.Kind).
			string(r.Entity.Key).
			string(r.ID).
			bytes(callHash(r.ID)).
			string(r.Rows.From).
			string(r.Rows.To)
	}

	var now time.Time
	values := make([]store.Value, len(reads))
	a := newArgs().int(store.PageBytes).arrays(list)
	err := s.call(ctx, selectAll, "load", a, func(rows pgx.Rows) (err error) {
		now, err = scanValues(rows, reads, values)
		return err
	})
	if err != nil {
		return nil, err
	}

	for i := range values {
		values[i].Now = now
		values[i].SameInstant = i > 0 // All reads share one snapshot.
		if reads[i].Type == store.ReadEntity || reads[i].Type == store.ReadRows {
			values[i].Record.Entity = reads[i].Entity
		}
	}
	return values, nil
}
