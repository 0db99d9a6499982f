package postgres

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/meshnode/meshnode/store"
)

const selectAll = "SELECT * FROM"

// Load implements store.Store.
func (s *Store) Load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	var kinds, keys, calls, ids array
	for i := range reads {
		kinds.string(reads[i].Entity.Kind)
		keys.string(reads[i].Entity.Key)
		id := map[store.ReadType]string{reads[i].Type: reads[i].ID}
		calls.string(id[store.ReadResult])
		ids.string(id[store.ReadMessage])
	}
	values := make([]store.Value, len(reads))
	err := s.call(ctx, selectAll, "load", newArgs().arrays(kinds, keys, calls, ids), func(rows pgx.Rows) error {
		var (
			now            micros
			number, schema int64 // number is a version, an expiry or a Seq; 0 if there is no record
			data           []byte
		)
		for i, r := range reads {
			if !rows.Next() {
				return cmp.Or(rows.Err(), pgx.ErrNoRows)
			}
			if err := rows.Scan(&now, &number, &schema, &data); err != nil {
				return err
			}
			v := store.Value{Now: time.Time(now)}
			switch {
			case r.Type <= store.ReadRows:
				v.Record = store.Record{Entity: r.Entity, Version: store.Version(number), Schema: uint32(schema), State: orNil(data)}
			case number == 0:
			case r.Type == store.ReadResult:
				v.Result = &store.Result{Call: r.ID, Value: orNil(data), Expires: time.UnixMicro(number).UTC()}
			default:
				m, err := decodeMessage(rows.TypeMap(), data)
				if err != nil {
					return err
				}
				v.Message = &m
			}
			values[i] = v
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return values, nil
}

// Claim implements store.Store. It returns fewer than limit messages if they exceed 64 MiB.
func (s *Store) Claim(ctx context.Context, limit int, lease time.Duration) (store.Claims, error) {
	var c store.Claims
	a := newArgs().int(int64(max(limit, 0))).int(maxBytes).int(lease.Microseconds()).out(3)
	err := s.call(ctx, "CALL", "claim", a, func(rows pgx.Rows) error {
		var encoded [][]byte
		if err := scanRow((*micros)(&c.Now), (*micros)(&c.Next), &encoded)(rows); err != nil {
			return err
		}
		for _, data := range encoded {
			m, err := decodeMessage(rows.TypeMap(), data)
			if err != nil {
				return err
			}
			c.Messages = append(c.Messages, m)
		}
		return nil
	})
	if err != nil {
		return store.Claims{}, err
	}
	return c, nil
}

// Scan implements store.Store.
func (s *Store) Scan(ctx context.Context, q store.ScanQuery) ([]store.Record, error) {
	last := q.Prefix + strings.Repeat("\xff", store.MaxKey)
	a := newArgs().string(q.Kind).string(max(q.Prefix, q.From)).string(last).int(int64(max(q.Limit, 0)))
	return collect(ctx, s, "scan", a, func(rows pgx.Rows) (store.Record, error) {
		r := store.Record{Entity: store.EntityID{Kind: q.Kind}}
		err := rows.Scan((*text)(&r.Entity.Key), &r.Version, &r.Schema)
		return r, err
	})
}

// Find implements store.Store. Schema 2 has no indexes.
func (s *Store) Find(context.Context, store.FindQuery) (store.Matches, error) {
	return store.Matches{Incomplete: true}, nil
}

// Messages implements store.Store.
func (s *Store) Messages(ctx context.Context, q store.MessageQuery) ([]store.Message, error) {
	a := newArgs().int(int64(q.Status))
	if q.Target != nil {
		a.string(q.Target.Kind).string(q.Target.Key)
	} else {
		a.add(nil).add(nil)
	}
	a.bool(q.Timers).int(int64(min(q.After, math.MaxInt64))).int(int64(max(q.Limit, 0)))
	return collect(ctx, s, "list_messages", a, func(rows pgx.Rows) (store.Message, error) {
		var data []byte
		if err := rows.Scan(&data); err != nil {
			return store.Message{}, err
		}
		return decodeMessage(rows.TypeMap(), data)
	})
}

// Backlog implements store.Store.
func (s *Store) Backlog(ctx context.Context) (store.Backlog, error) {
	var b store.Backlog
	read := scanRow((*micros)(&b.Now), &b.Due, (*micros)(&b.Oldest), &b.Blocked, &b.Scheduled, &b.Dead)
	if err := s.call(ctx, selectAll, "backlog", newArgs().int(store.MaxBacklog), read); err != nil {
		return store.Backlog{}, err
	}
	return b, nil
}

// collect calls a function, and decodes each row that it returns.
func collect[T any](ctx context.Context, s *Store, function string, a *args, decode func(pgx.Rows) (T, error)) (list []T, err error) {
	err = s.call(ctx, selectAll, function, a, func(rows pgx.Rows) (err error) {
		list, err = pgx.AppendRows([]T(nil), rows, func(pgx.CollectableRow) (T, error) { return decode(rows) })
		return err
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

// decodeMessage decodes a row of the table messages in the binary format of records.
func decodeMessage(types *pgtype.Map, data []byte) (store.Message, error) {
	var m store.Message
	var code int64
	err := types.Scan(pgtype.RecordOID, pgtype.BinaryFormatCode, data, pgtype.CompositeFields{
		&m.Seq, (*micros)(&m.Created), (*micros)(&m.Due), (*micros)(&m.NextAttempt), &m.Attempts, &m.Crashes,
		&code, (*uint8)(&m.Status), &m.Ordered, &m.Blocked, &m.Claimed, (*text)(&m.ID), (*text)(&m.Target.Kind),
		(*text)(&m.Target.Key), (*text)(&m.Method), (*text)(&m.Timer), (*text)(&m.Error),
		&m.Header, &m.Body, &m.Reply, nil, nil, nil,
	})
	if err != nil {
		return store.Message{}, fmt.Errorf("decode a message: %w", err)
	}
	m.Code, m.Header, m.Body, m.Reply = uint64(code), orNil(m.Header), orNil(m.Body), orNil(m.Reply)
	return m, nil
}

func orNil(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return b
}

// micros scans Unix microseconds, and NULL as the zero time.
type micros time.Time

func (t *micros) ScanInt64(v pgtype.Int8) error {
	if *t = (micros{}); v.Valid {
		*t = micros(time.UnixMicro(v.Int64).UTC())
	}
	return nil
}

// text scans a bytea.
type text string

func (t *text) ScanBytes(v []byte) error {
	*t = text(v)
	return nil
}
