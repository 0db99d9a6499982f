package postgres

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/meshnode/meshnode/entity/store"
)

const selectAll = "SELECT * FROM"

// Claim implements store.Store. It skips locked messages, and lowers r.MaxBytes to 64 MiB.
func (s *Store) Claim(ctx context.Context, r store.ClaimRequest) (store.Claims, error) {
	if r.MaxBytes <= 0 || r.MaxBytes > maxBytes {
		r.MaxBytes = maxBytes
	}
	var kinds, limits array
	for kind, limit := range r.KindLimits {
		kinds.string(kind)
		limits.int(limit)
	}
	a := newArgs().
		int(int64(r.Limit)).
		int(int64(r.MaxBytes)).
		int(store.MaxKinds).
		int(r.Lease.Microseconds()).
		arrays(kinds, limits).
		int(int64(r.DefaultKindLimit)).
		string(r.Cursor).
		out(4)

	var c store.Claims
	err := s.call(ctx, "CALL", "claim", a, func(rows pgx.Rows) error {
		var encoded [][]byte
		if err := scanRow((*micros)(&c.Now), (*micros)(&c.Next), (*text)(&c.Cursor), &encoded)(rows); err != nil {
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
	a := newArgs().
		string(q.Kind).
		string(max(q.Prefix, q.From)).
		string(last).
		string(q.Without).
		int(int64(max(q.Limit, 0)))
	return collect(ctx, s, "scan", a, func(rows pgx.Rows) (store.Record, error) {
		r := store.Record{Entity: store.EntityID{Kind: q.Kind}}
		err := rows.Scan((*text)(&r.Entity.Key), &r.Version, &r.Schema)
		return r, err
	})
}

// findBounds returns the entry at which the routine find starts, and the value at which it stops.
func findBounds(q *store.FindQuery) (start store.Match, stop string) {
	if q.Reverse {
		if q.After != nil && q.After.Value < q.To {
			return *q.After, q.From
		}
		return store.Match{Value: q.To}, q.From
	}

	if q.After != nil && q.After.Value >= q.From {
		// In this direction the start is inclusive, so it is the lowest entry that can follow After.
		return store.Match{Value: q.After.Value, Key: q.After.Key + "\x00"}, q.To
	}
	return store.Match{Value: q.From}, q.To
}

// Find implements store.Store.
func (s *Store) Find(ctx context.Context, q store.FindQuery) (store.Matches, error) {
	start, stop := findBounds(&q)
	a := newArgs().
		string(q.Kind).
		string(q.Index).
		bool(q.Reverse).
		string(start.Value).
		string(start.Key).
		string(stop).
		int(int64(max(q.Limit, 0)))

	var found store.Matches
	var keys, values [][]byte
	if err := s.call(ctx, selectAll, "find", a, scanRow(&found.Incomplete, &keys, &values)); err != nil {
		return store.Matches{}, err
	}
	for i, key := range keys {
		found.Page = append(found.Page, store.Match{Value: string(values[i]), Key: string(key)})
	}
	return found, nil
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
	var dueLimits array
	for n := 1; n <= store.MaxKinds; n++ {
		dueLimits.int(store.MaxDuePerKind(n))
	}

	var b store.Backlog
	var kinds [][]byte
	var oldest, counts []int64
	read := scanRow((*micros)(&b.Now), &kinds, &oldest, &counts, &b.Blocked, &b.Scheduled, &b.Dead)
	if err := s.call(ctx, selectAll, "backlog", newArgs().int(store.MaxBacklog).int(store.MaxScheduled).arrays(dueLimits), read); err != nil {
		return store.Backlog{}, err
	}

	due := map[string]int{}
	for i, kind := range kinds {
		if counts[i] > 0 { // A concurrent claim may have taken them all.
			b.Kinds = append(b.Kinds, store.KindBacklog{Kind: string(kind), Oldest: time.UnixMicro(oldest[i]).UTC()})
			due[string(kind)] = int(counts[i])
		}
	}
	b.CountDue(func(k store.KindBacklog, _ int) int { return due[k.Kind] })
	return b, nil
}

// collect calls a function, and decodes each row that it returns.
func collect[T any](
	ctx context.Context, s *Store, function string, a *args, decode func(pgx.Rows) (T, error),
) (list []T, err error) {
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
		&m.Seq,
		(*micros)(&m.Created),
		(*micros)(&m.Due),
		(*micros)(&m.NextAttempt),
		&m.Attempts,
		&m.Crashes,
		&code,
		(*uint8)(&m.Status),
		&m.Ordered,
		&m.Blocked,
		&m.Claimed,
		(*text)(&m.ID),
		(*text)(&m.Target.Kind),
		(*text)(&m.Target.Key),
		(*text)(&m.Method),
		(*text)(&m.Timer),
		(*text)(&m.Error),
		&m.Header,
		&m.Body,
		&m.Reply,
		nil, // expires
		nil, // ready
		nil, // class
	})
	if err != nil {
		return store.Message{}, fmt.Errorf("decode a message: %w", err)
	}

	m.Code = uint64(code)
	m.Header = orNil(m.Header)
	m.Body = orNil(m.Body)
	m.Reply = orNil(m.Reply)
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
	*t = micros{}
	if v.Valid {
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
