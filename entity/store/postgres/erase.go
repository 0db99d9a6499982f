package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/meshnode/meshnode/entity/store"
)

const (
	isErased = `(r.kind, r.key, r.call) IN (SELECT * FROM unnest($1::bytea[], $2::bytea[], $3::bytea[]))`
	// eraseLogged reads the whole log, because a deleted entity has no receipts. The log covers only two minutes.
	eraseLogged = `
		UPDATE %[1]s.result_log l SET results = ARRAY(
			SELECT (r.expires, r.kind, r.key, r.call,
				CASE WHEN ` + isErased + ` THEN '' ELSE r.value END)::%[1]s.logged_result
			FROM unnest(l.results) r)
		WHERE EXISTS (SELECT FROM unnest(l.results) r WHERE ` + isErased + `)`
	eraseStored = `UPDATE %[1]s.results r SET value = '' WHERE ` + isErased
)

// EraseResults implements store.Store.
func (s *Store) EraseResults(ctx context.Context, results []store.ResultID) error {
	var kinds, keys, calls [][]byte
	for _, r := range results {
		kinds = append(kinds, []byte(r.Entity.Kind))
		keys = append(keys, []byte(r.Entity.Key))
		calls = append(calls, []byte(r.Call))
	}
	erase := func(ctx context.Context, conn *pgx.Conn) error {
		// The log comes first, because a deletion copies results from there to the table.
		for _, sql := range []string{eraseLogged, eraseStored} {
			_, err := conn.Exec(ctx, fmt.Sprintf(sql, s.schema), pgx.QueryExecModeExec, kinds, keys, calls)
			if err != nil {
				return err
			}
		}
		return nil
	}
	return classify(s.retry(ctx, erase, codeSerialization, codeDeadlock))
}
