package postgres

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/meshnode/meshnode/entity/store"
)

// The queries of Export take the schema, the time of the snapshot, and a condition on the entity e.
// All return a kind, a key, the key of a row or
// the id of a call, and the columns of loaded.
const (
	// noEntity has the last columns of loaded, which only an entity uses.
	noEntity = `, NULL::bytea, NULL::bytea[], NULL::bytea[]`

	exportEntities = `
		SELECT kind, key, ''::bytea, version, schema, state, meta, index_names, index_values
		FROM %[1]s.entities e WHERE %[3]s`

	// exportRows omits the rows that were discarded, and are not pruned yet.
	exportRows = `
		SELECT e.kind, e.key, r.key, 0, 0, r.value` + noEntity + `
		FROM %[1]s.entities e,
			LATERAL (
				SELECT key, value FROM %[1]s.rows r
				WHERE incarnation = e.incarnation AND NOT EXISTS (
					SELECT FROM %[1]s.garbage WHERE incarnation = e.incarnation AND r.key >= low AND r.key < high)
				ORDER BY key OFFSET 0
			) r
		WHERE e.incarnation IS NOT NULL AND %[3]s`

	// exportResults omits a logged result that the table has too, because the deletion of its entity has copied it.
	exportResults = `
		SELECT kind, key, call, expires, 0, value` + noEntity + `
		FROM (
			SELECT expires, kind, key, call, value FROM %[1]s.results
			UNION ALL
			SELECT r.* FROM %[1]s.result_log l, unnest(l.results) r
			WHERE r.expires > coalesce(
				(SELECT expires FROM %[1]s.results WHERE call = r.call AND kind = r.kind AND key = r.key), 0)
		) e
		WHERE expires - %[2]d > 0 AND %[3]s`

	exportMessages = `
		SELECT kind, key, ''::bytea, coalesce(expires, 0), 0, record_send(e)` + noEntity + `
		FROM %[1]s.messages e
		WHERE coalesce(expires > %[2]d, true) AND %[3]s
		ORDER BY status, seq`
)

// Export implements store.Store. It occupies one connection with one read-only transaction, which
// keeps vacuum from removing old rows until Export returns.
func (s *Store) Export(ctx context.Context, q store.ExportQuery, yield func(store.Item) error) error {
	if err := s.Ping(ctx); err != nil { // migrates the tables
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var yieldErr error
	err := s.retry(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return s.export(ctx, conn, q, func(item store.Item) error {
			yieldErr = yield(item)
			if yieldErr != nil {
				cancel() // Otherwise pgx would read all remaining rows.
			}
			return yieldErr
		})
	})
	return cmp.Or(yieldErr, classify(err))
}

// export leaves the transaction open if it fails. The pool then closes the connection.
func (s *Store) export(ctx context.Context, conn *pgx.Conn, q store.ExportQuery, yield func(store.Item) error) error {
	// Parallel workers would interleave the rows of different entities. The two timeouts release the snapshot of a
	// process that is frozen, between two queries or during one.
	const begin = `BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
		SET LOCAL statement_timeout = 0;
		SET LOCAL idle_in_transaction_session_timeout = '5min';
		SET LOCAL tcp_user_timeout = '5min';
		SET LOCAL max_parallel_workers_per_gather = 0`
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
	beginCall := fmt.Sprintf("SELECT %s.begin_call(%d)", s.schema, schemaVersion)
	err := query(beginCall, func(rows pgx.Rows) error { return rows.Scan(&now) })
	if err != nil {
		return err
	}
	omits := []bool{q.NoStates, q.NoStates, q.NoResults, q.NoMessages}
	for i, sql := range []string{exportEntities, exportRows, exportResults, exportMessages} {
		if omits[i] {
			continue
		}
		err := query(fmt.Sprintf(sql, s.schema, now, conditionOf(q)), func(rows pgx.Rows) error {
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

func conditionOf(q store.ExportQuery) string {
	if q.Kind == "" {
		return "true"
	}
	const condition = "e.kind = decode('%x', 'hex') AND e.key BETWEEN decode('%x', 'hex') AND decode('%x', 'hex')"
	return fmt.Sprintf(condition, q.Kind, q.Prefix, q.Prefix+strings.Repeat("\xff", store.MaxKey))
}

// scanItem decodes a row of one of the queries of Export.
func scanItem(query string, rows pgx.Rows) (item store.Item, err error) {
	var l loaded
	var id text
	if err := l.scan(rows, (*text)(&item.Entity.Kind), (*text)(&item.Entity.Key), &id); err != nil {
		return item, err
	}
	switch query {
	case exportEntities:
		item.Record = new(l.record(item.Entity))
	case exportRows:
		item.Row = &store.Row{Key: string(id), Value: l.data}
	case exportResults:
		item.Result = l.result(string(id))
	default:
		item.Message = new(store.Message)
		*item.Message, err = decodeMessage(rows.TypeMap(), l.data)
		if item.Message.Status == store.Done {
			item.Expires = time.UnixMicro(l.number).UTC()
		}
	}
	return item, err
}
