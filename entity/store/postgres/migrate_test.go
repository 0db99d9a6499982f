//go:build process

package postgres

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// install creates the tables of an earlier schema version, with an entity, a result and a timer.
func install(t *testing.T, db *pgtest.Server, version int) {
	db.Query("DROP SCHEMA IF EXISTS meshnode CASCADE; CREATE SCHEMA meshnode; CREATE TABLE meshnode.migrations (version bigint PRIMARY KEY)")
	for i := 1; i <= version; i++ {
		sql, err := sqlFiles.ReadFile(fmt.Sprintf("migrations/%d.sql", i))
		wantError(t, err, nil)
		db.Query(fmt.Sprintf("%s INSERT INTO meshnode.migrations VALUES (%d)", sql, i))
	}
	db.Query(`INSERT INTO meshnode.entities VALUES (7, 0, 'kind', 'a', 'old');
		INSERT INTO meshnode.results VALUES (4e15, 'call', 'kind', 'a', 'reply');
		INSERT INTO meshnode.messages (seq, created, due, next_attempt, ordered, blocked, id, kind, key, method, timer, header, body)
		VALUES (nextval('meshnode.message_seq'), 1, 1, 1, false, false, 'm', 'kind', 'a', 'M', 'T', '', '')`)
}

// wantInstalledRecords uses the records of install in the ways that need their later columns.
func wantInstalledRecords(t *testing.T, s *Store) {
	t.Helper()
	wantConflict(t, s, put("a", 7, "new", "call"))
	if page, err := s.Scan(t.Context(), store.ScanQuery{Kind: "kind", Without: "i", Limit: 9}); len(page) != 1 {
		t.Errorf("without the index: %v, %v", page, err)
	}
	commit(t, s, withEntry(change("a", 7, store.Reindex), "x"), withRows(change("a", 7, store.Patch), 0, 2),
		store.Txn{Updates: []store.Update{{Target: entity("a"), ID: "m", Seq: 1, From: store.Pending, To: store.Dead}}})
	wantState(t, s, "a", "old")
	if n := exported(t, s); n != 5 {
		t.Errorf("%d records; want an entity, two rows, a result and a message", n)
	}
}

func openUnused(t *testing.T, db *pgtest.Server) *Store {
	s, err := newStore(t.Context(), Config{URL: db.URL(), Password: pgtest.Password})
	wantError(t, err, nil)
	t.Cleanup(s.Close)
	return s
}

func testMigrationOutlastsItsCall(t *testing.T, db *pgtest.Server) {
	for version := 1; version < versionOffset; version++ {
		install(t, db, version)
		s, exec := openUnused(t, db), session(t, db)
		exec("BEGIN; LOCK meshnode.messages")
		ctx, cancel := context.WithCancel(t.Context())
		done := commitAsync(ctx, s, check("a", 7))
		db.Await(oneWaitsForLock)
		cancel()
		wantError(t, <-done, store.ErrUnavailable)
		exec("ROLLBACK")
		db.Await(fmt.Sprintf("SELECT max(version) = %d FROM meshnode.migrations", schemaVersion))

		wantInstalledRecords(t, s)
		wantError(t, s.run(t.Context(), "SELECT", "check_call", new(args).int(int64(version)), nil), clusterversion.ErrTooOld)
	}
}

// A primary that goes silent would otherwise hold up all calls, even after a failover.
func testQuickMigrationEndsWithItsCall(t *testing.T, db *pgtest.Server) {
	install(t, db, versionOffset)
	s, exec := openUnused(t, db), session(t, db)
	exec("BEGIN; LOCK meshnode.migrations IN SHARE MODE")
	ctx, cancel := context.WithCancel(t.Context())
	done := commitAsync(ctx, s, check("a", 7))
	db.Await(oneWaitsForLock)
	cancel()
	wantError(t, <-done, store.ErrUnavailable)
	if n := s.pool.Stat().AcquiredConns(); n > 0 {
		t.Errorf("%d connections still wait for the server", n)
	}
	exec("ROLLBACK")
	wantInstalledRecords(t, s)
}

func testInitKeepsTheUsersRoutines(t *testing.T, db *pgtest.Server) {
	db.Query(`CREATE SCHEMA app; CREATE TYPE app.removal AS ENUM ('a');
		CREATE FUNCTION app.claim(job integer) RETURNS integer RETURN 1; CREATE FUNCTION app.scan(code text) RETURNS integer RETURN 2`)
	openWithoutPruner(t, db.URL(), "app")
	if got := db.Query("SELECT (app.claim(0), app.scan(''), 'a'::app.removal)"); got != "(1,2,a)" {
		t.Errorf("got %s", got)
	}
}

// The locks hold the migration at its start, and at several points within its steps.
func testKilledMigrationRunsAgain(t *testing.T, db *pgtest.Server) {
	for _, table := range []string{"migrations", "prune_horizon", "messages", "locks", "entities", "results"} {
		install(t, db, 1)
		s, exec := openUnused(t, db), session(t, db)
		exec("BEGIN; LOCK meshnode." + table)
		done := commitAsync(t.Context(), s, check("a", 7))
		db.Await(oneWaitsForLock)
		db.Query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event_type = 'Lock'")
		wantError(t, <-done, store.ErrUnavailable)
		exec("ROLLBACK")
		if got := db.Query("SELECT (max(version), to_regclass('meshnode.store')) FROM meshnode.migrations"); got != "(1,)" {
			t.Errorf("killed at %s: the version and the table store are %s", table, got)
		}
		wantInstalledRecords(t, s)
	}
}

// Release 0.1 could leave its clock standing ahead of the server's.
func testMigrationKeepsTheClock(t *testing.T, db *pgtest.Server) {
	install(t, db, 1)
	ahead := time.Now().Add(24 * time.Hour)
	db.Query(fmt.Sprintf("UPDATE meshnode.prune_horizon SET expires = %d", ahead.UnixMicro()))
	s := attach(t, db.URL(), "")
	testkit.Eventually(t, testTimeout, "the clock to run", func() bool { return info(t, s).Now.Sub(ahead) > 50*time.Millisecond })
}

func testMigrationIndexesMessagesByKind(t *testing.T, db *pgtest.Server) {
	install(t, db, 3)
	db.Query(`CREATE FUNCTION meshnode.backlog(bigint, bigint, bigint[]) RETURNS integer RETURN 0;
		CREATE PROCEDURE meshnode.claim(bigint) LANGUAGE sql AS ''`) // Those of release 0.2 have other arguments than today's.
	wantInstalledRecords(t, attach(t, db.URL(), ""))
	if got := db.Query("SELECT count(*) FROM pg_proc WHERE proname IN ('backlog', 'claim') AND pronamespace = 'meshnode'::regnamespace"); got != "2" {
		t.Errorf("%s routines are named backlog or claim", got)
	}
	if got := db.Query("SELECT pg_get_indexdef('meshnode.messages_ready'::regclass, 1, true)"); got != "kind" {
		t.Errorf("the index of ready messages starts with %s", got)
	}
}
