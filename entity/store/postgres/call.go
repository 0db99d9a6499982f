package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
)

// SQLSTATE codes. Those that start with MN are raised by this package's routines.
const (
	codeOtherVersion  = "MN001"
	codeNewerVersion  = "MN002"
	codeUnconfirmed   = "MN003"
	codeNoStore       = "MN004"
	codeNoPrivilege   = "42501"
	codeNoSchema      = "3F000"
	codeNoRoutine     = "42883"
	codeNoTable       = "42P01"
	codeNoType        = "42704"
	codeSerialization = "40001"
	codeDeadlock      = "40P01"
	codeUnique        = "23505"
	codeReadOnly      = "25006"
	codeDiskFull      = "53100"
)

// The classes of SQLSTATE codes, which are their first two characters, and one code, that mean that the server is
// unavailable.
const (
	classConnection   = "08"
	classRollback     = "40"
	classResources    = "53"
	classIntervention = "57" // a cancellation or a shutdown
	classSystem       = "58" // such as an I/O error
	codeLockTimeout   = "55P03"
)

// maxAttempts limits the attempts of a statement that conflicts with concurrent ones.
const maxAttempts = 10

// call runs a routine that needs store time, and confirms that time if necessary. A restored dump has an
// unconfirmed time, so the first call to it notices that it is another store.
func (s *Store) call(ctx context.Context, verb, routine string, a *args, read func(pgx.Rows) error) error {
	var err error
	for attempt := range maxAttempts {
		if attempt > 0 || s.clock.isStale() {
			if _, err := s.syncClock(ctx, time.Time{}); err != nil {
				return err
			}
		}
		if s.clock.latest.Load().ID != s.clock.firstID.Load() {
			return fmt.Errorf("%w: another store has replaced it; restart the node to use that one",
				store.ErrUnavailable)
		}

		err = s.run(ctx, verb, routine, a, read)
		if !hasCode(err, codeUnconfirmed) {
			break
		}
	}
	return err
}

// run runs a routine, and passes its rows to read, which may be nil and may run again after a
// rollback. verb is the SQL before the routine's name. run migrates the schema if the routine is
// missing or belongs to an older version.
func (s *Store) run(ctx context.Context, verb, routine string, a *args, read func(pgx.Rows) error) error {
	sql := append(make([]byte, 0, 256), verb+" "+s.schema+"."+routine+"($1"...)
	for i := 2; i <= len(a.values); i++ {
		sql = strconv.AppendInt(append(sql, ",$"...), int64(i), 10)
	}
	sql = append(sql, ')')

	run := func(ctx context.Context, conn *pgx.Conn) error {
		binary := []int16{pgx.BinaryFormatCode}
		result := conn.PgConn().ExecParams(ctx, string(sql), a.values, nil, binary, binary)
		rows := pgx.RowsFromResultReader(conn.TypeMap(), result)
		defer rows.Close()
		if read != nil {
			if err := read(rows); err != nil {
				return err
			}
		}
		rows.Close()
		return rows.Err()
	}

	err := s.retry(ctx, run, codeSerialization, codeDeadlock, codeUnique)
	needsMigration := hasCode(err, codeOtherVersion, codeNoSchema, codeNoRoutine)
	if needsMigration {
		err = s.upgrade(ctx)
		if err == nil {
			err = s.retry(ctx, run, codeSerialization, codeDeadlock, codeUnique)
		}
	}
	if hasCode(err, codeNoSchema, codeNoRoutine, codeNoTable, codeNoType) {
		return cmp.Or(s.checkName(ctx), classify(err))
	}
	return classify(err)
}

// scanRow reads the only row of a result into dest.
func scanRow(dest ...any) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		_, err := pgx.CollectOneRow(rows, func(row pgx.CollectableRow) (struct{}, error) {
			return struct{}{}, row.Scan(dest...)
		})
		return err
	}
}

// retry runs f on a connection, and again while it fails with one of the codes.
func (s *Store) retry(ctx context.Context, f func(context.Context, *pgx.Conn) error, codes ...string) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	detach := context.AfterFunc(s.closed, cancel)
	defer detach()

	for range maxAttempts {
		err = s.attempt(ctx, f)
		if !hasCode(err, codes...) {
			break
		}
	}
	return err
}

func (s *Store) attempt(ctx context.Context, f func(context.Context, *pgx.Conn) error) error {
	conn, err := s.acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	pg := conn.Conn().PgConn()
	err = f(ctx, conn.Conn())
	if pg.CustomData()[unreplicated] != nil {
		delete(pg.CustomData(), unreplicated)
		err = errors.New("the wait for the synchronous standby was canceled")
	}

	broken := pg.IsClosed() && ctx.Err() == nil
	if broken || hasCode(err, codeReadOnly) {
		s.pool.Reset() // The other connections lead to the same server, which may be the wrong one now.
	}
	if pg.IsClosed() {
		// Free the slot now. pgx waits up to 15 s for an unresponsive server to confirm the close.
		conn.Hijack()
	}
	return err
}

// unreplicated is the key in a connection's custom data that onNotice sets.
const unreplicated = "unreplicated"

// onNotice detects a commit whose wait for the synchronous standby was canceled. The server reports
// success and only adds a warning, although a failover can still lose the transaction.
func onNotice(conn *pgconn.PgConn, n *pgconn.Notice) {
	if n.Routine == "SyncRepWaitForLSN" {
		conn.CustomData()[unreplicated] = true
	}
}

// hasCode reports whether err has a SQLSTATE that starts with one of the prefixes.
func hasCode(err error, prefixes ...string) bool {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		for _, prefix := range prefixes {
			if strings.HasPrefix(pgErr.Code, prefix) {
				return true
			}
		}
	}
	return false
}

// classify wraps err in the named error for its cause, if there is one.
func classify(err error) error {
	_, fromServer := errors.AsType[*pgconn.PgError](err)
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	switch {
	case err == nil, errors.Is(err, store.ErrReadOnly):
		return err
	case hasCode(err, codeNewerVersion):
		return fmt.Errorf("%w: %w: %w; upgrade meshnode: %w", store.ErrIncompatible, clusterversion.ErrTooOld, ErrNewerSchema, err)
	case hasCode(err, codeNoStore):
		pgErr, _ := errors.AsType[*pgconn.PgError](err)
		return fmt.Errorf("%w: %w %s; "+
			"in a new cluster, run 'meshnode store init', and otherwise check the database and --store-schema, "+
			"and that the schema was not renamed",
			store.ErrUnavailable, store.ErrNotInitialized, pgErr.Message)
	case isUnauthenticated(err):
		return fmt.Errorf("%w: %w: %w", store.ErrUnavailable, store.ErrUnauthenticated, err)
	case hasCode(err, codeReadOnly):
		return fmt.Errorf("%w: %w", store.ErrReadOnly, err)
	case hasCode(err, codeDiskFull):
		return fmt.Errorf("%w: %w", store.ErrFull, err)
	case !fromServer,
		connecting,
		hasCode(err, codeUnconfirmed, codeLockTimeout),
		hasCode(err, classConnection, classRollback, classResources, classIntervention, classSystem):
		return fmt.Errorf("%w: %w", store.ErrUnavailable, err)
	}
	return fmt.Errorf("postgres: %w", err)
}
