package postgres

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/meshnode/meshnode/store"
)

// The queries of Export take the schema and the time of the snapshot. All return a kind, a key, a
// version or expiry, the state's schema, a call id and a value.
const (
	exportEntities = `SELECT kind, key, version, schema, ''::bytea, state FROM %[1]s.entities`
	exportResults  = `SELECT kind, key, expires, 0, call, value FROM %[1]s.results WHERE expires - %[2]d > 0`
	exportMessages = `SELECT kind, key, coalesce(expires, 0), 0, ''::bytea, record_send(m) FROM %[1]s.messages m
		WHERE coalesce(expires > %[2]d, true) ORDER BY status, seq`
)

// Export implements store.Store. It occupies one connection with one read-only transaction, which
// keeps vacuum from removing old rows until Export returns.
func (s *Store) Export(ctx context.Context, yield func(store.Item) error) error {
	if err := s.Ping(ctx); err != nil { // migrates the tables
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var yieldErr error
	err := s.retry(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return s.export(ctx, conn, func(item store.Item) error {
			if yieldErr = yield(item); yieldErr != nil {
				cancel() // otherwise pgx would read all remaining rows
			}
			return yieldErr
		})
	})
	return cmp.Or(yieldErr, classify(err))
}

// export leaves the transaction open if it fails. The pool then closes the connection.
func (s *Store) export(ctx context.Context, conn *pgx.Conn, yield func(store.Item) error) error {
	const begin = `BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
		SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0`
	if err := conn.PgConn().Exec(ctx, begin).Close(); err != nil {
		return err
	}
	query := func(sql string, read func(pgx.Rows) error) error {
		result := conn.PgConn().ExecParams(ctx, sql, nil, nil, nil, []int16{pgx.BinaryFormatCode})
		rows := pgx.RowsFromResultReader(conn.TypeMap(), result)
		defer rows.Close()
		for rows.Next() {
			if err := cmp.Or(ctx.Err(), read(rows)); err != nil {
				return err
			}
		}
		return rows.Err()
	}
	var now int64
	err := query(fmt.Sprintf("SELECT %s.begin_call(%d)", s.schema, schemaVersion), func(rows pgx.Rows) error { return rows.Scan(&now) })
	if err != nil {
		return err
	}
	for _, sql := range []string{exportEntities, exportResults, exportMessages} {
		err := query(fmt.Sprintf(sql, s.schema, now), func(rows pgx.Rows) error {
			item, err := scanItem(sql, rows)
			if err != nil {
				return err
			}
			return yield(item)
		})
		if err != nil {
			return err
		}
	}
	return conn.PgConn().Exec(ctx, "COMMIT").Close() // waits for a synchronous standby; see begin_call
}

// scanItem decodes a row of one of the queries of Export.
func scanItem(query string, rows pgx.Rows) (item store.Item, err error) {
	var (
		number, schema int64
		call           text
		data           []byte
	)
	if err := rows.Scan((*text)(&item.Entity.Kind), (*text)(&item.Entity.Key), &number, &schema, &call, &data); err != nil {
		return item, err
	}
	switch query {
	case exportEntities:
		item.Record = &store.Record{Entity: item.Entity, Version: store.Version(number), Schema: uint32(schema), State: orNil(data)}
	case exportResults:
		item.Result = &store.Result{Call: string(call), Value: orNil(data), Expires: time.UnixMicro(number).UTC()}
	default:
		item.Message = new(store.Message)
		if *item.Message, err = decodeMessage(rows.TypeMap(), data); item.Message.Status == store.Done {
			item.Expires = time.UnixMicro(number).UTC()
		}
	}
	return item, err
}
