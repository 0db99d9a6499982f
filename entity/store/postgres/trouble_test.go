//go:build process

package postgres

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

const (
	oneWaitsForLock    = "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
	noneWaitsForLock   = "SELECT count(*) = 0 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
	oneWaitsForStandby = "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
)

// TestOneServer runs the tests that can share a server, one at a time, each with a new schema.
func TestOneServer(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t, "autovacuum = off", "track_counts = off", "fsync = off", "full_page_writes = off")
	for name, test := range map[string]func(*testing.T, *pgtest.Server){
		"BlockedCommit":                    testBlockedCommit,
		"WriteSkew":                        testWriteSkew,
		"LockDelaysOnlyItsTransaction":     testLockDelaysOnlyItsTransaction,
		"MigrationOutlastsItsCall":         testMigrationOutlastsItsCall,
		"KilledMigrationRunsAgain":         testKilledMigrationRunsAgain,
		"QuickMigrationEndsWithItsCall":    testQuickMigrationEndsWithItsCall,
		"InitKeepsTheUsersRoutines":        testInitKeepsTheUsersRoutines,
		"MigrationKeepsTheClock":           testMigrationKeepsTheClock,
		"MigrationIndexesMessagesByKind":   testMigrationIndexesMessagesByKind,
		"ReclaimResumes":                   testReclaimResumes,
		"LoggedResults":                    testLoggedResults,
		"ReceiptsLastAsLongAsTheirResults": testReceiptsLastAsLongAsTheirResults,
		"CostOfClaims":                     testCostOfClaims,
		"CostOfUpdates":                    testCostOfUpdates,
		"CostBesideLargeState":             testCostBesideLargeState,
		"CostUnderOldSnapshot":             testCostUnderOldSnapshot,
		"ShortcutDeclines":                 testShortcutDeclines,
		"ReindexDuringCommit":              testReindexDuringCommit,
		"Deadlock":                         testDeadlock,
		"ReadOnly":                         testReadOnly,
		"Full":                             testFull,
		"TimeoutAfterSuccess":              testTimeoutAfterSuccess,
		"ConnectionBreaksMidBatch":         testConnectionBreaksMidBatch,
		"StalledSender":                    testStalledSender,
		"StalledReceiver":                  testStalledReceiver,
		"OneRoundTrip":                     testOneRoundTrip,
		"ReadsWriteNothing":                testReadsWriteNothing,
		"ConcurrentMigrations":             testConcurrentMigrations,
		"NewerSchema":                      testNewerSchema,
		"RenamedSchema":                    testRenamedSchema,
		"AbortedExportReleasesItsSnapshot": testAbortedExportReleasesItsSnapshot,
		"TwoSchemas":                       testTwoSchemas,
		"Privileges":                       testPrivileges,
		"Password":                         testPassword,
		"VersionFloor":                     testVersionFloor,
		"Pruning":                          testPruning,
		"PruneDuringCommit":                testPruneDuringCommit,
		"ClockJumps":                       testClockJumps,
		"ClockAfterDowntime":               testClockAfterDowntime,
		"OnlyInitCreatesTheStore":          testOnlyInitCreatesTheStore,
		"RestoredDumpIsAnotherStore":       testRestoredDumpIsAnotherStore,
		"PlansSurviveGrowth":               testPlansSurviveGrowth,
	} {
		t.Run(name, func(t *testing.T) {
			db.Query("DROP SCHEMA IF EXISTS meshnode CASCADE")
			test(t, db)
		})
	}
}

func testBlockedCommit(t *testing.T, db *pgtest.Server) {
	s := open(t, db.URL(), "")
	v := commit(t, s, put("a", 0, "1"))
	session(t, db)("BEGIN; SELECT FROM meshnode.entities FOR UPDATE")

	ctx, cancel := context.WithCancel(t.Context())
	done := commitAsync(ctx, s, put("a", v, "2"))
	db.Await(oneWaitsForLock)
	cancel()
	err := <-done
	wantError(t, err, store.ErrUnavailable)
	wantError(t, err, context.Canceled)
	db.Await(noneWaitsForLock) // abandoned calls do not use up the server's connections

	done = commitAsync(t.Context(), s, put("a", v, "2"))
	db.Await(oneWaitsForLock)
	commit(t, s, put("b", 0, "1"), check("a", v))
	wantState(t, s, "a", "1")
	s.Close()
	wantError(t, <-done, store.ErrUnavailable)
}

func testDeadlock(t *testing.T, db *pgtest.Server) {
	s := openWithoutPruner(t, db.URL(), "")
	v := commit(t, s, put("a", 0, "1"))
	failResults(db, "deadlock_detected", 2)
	commit(t, s, put("a", v, "2", "call"))
}

// failResults makes the next n statements that insert results fail with the condition.
func failResults(db *pgtest.Server, condition string, n int) {
	db.Query(fmt.Sprintf(`CREATE SEQUENCE meshnode.failures;
		CREATE FUNCTION meshnode.fail() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN IF nextval('meshnode.failures') <= %d THEN RAISE %s; END IF; RETURN NULL; END $$;
		CREATE TRIGGER fail BEFORE INSERT ON meshnode.results EXECUTE FUNCTION meshnode.fail()`, n, condition))
}

func testReadOnly(t *testing.T, db *pgtest.Server) {
	v := commit(t, open(t, db.URL(), ""), put("a", 0, "1"))
	db.Set("default_transaction_read_only", "on")
	s := attach(t, db.URL(), "")
	wantError(t, <-commitAsync(t.Context(), s, put("a", v, "2")), store.ErrReadOnly)
	if info(t, s).Degraded == "" {
		t.Error("it is not degraded")
	}
	wantError(t, attach(t, db.URL(), "absent").Init(t.Context()), store.ErrReadOnly)
	wantState(t, s, "a", "1")
	db.Set("default_transaction_read_only", "off")
	testkit.Eventually(t, testTimeout, "a commit", func() bool { return <-commitAsync(t.Context(), s, put("a", v, "2")) == nil })
}

// A trigger raises the error of a full disk, because mounting a small one needs privileges.
func testFull(t *testing.T, db *pgtest.Server) {
	s := open(t, db.URL(), "")
	v := commit(t, s, put("a", 0, "1"))
	failResults(db, "disk_full", 1)
	wantError(t, <-commitAsync(t.Context(), s, put("a", v, "2", "call")), store.ErrFull)
	wantState(t, s, "a", "1")
	commit(t, s, put("a", v, "2", "call"))
}

func testTimeoutAfterSuccess(t *testing.T, db *pgtest.Server) {
	p := startProxy(t, db)
	s := openWithoutPruner(t, p.url+"&pool_max_conns=1", "")
	p.sendOnly.Store(true)
	ctx, cancel := context.WithCancel(t.Context())
	done := commitAsync(ctx, s, put("a", 0, "1", "call"))
	db.Await("SELECT count(*) = 1 FROM meshnode.results")
	cancel()
	wantError(t, <-done, store.ErrUnavailable)
	p.sendOnly.Store(false)
	wantConflict(t, s, put("a", 0, "1", "call"))
	wantConflict(t, s, put("a", wantState(t, s, "a", "1"), "2", "call"))
}

func testConnectionBreaksMidBatch(t *testing.T, db *pgtest.Server) {
	s := openWithoutPruner(t, db.URL(), "")
	exec := session(t, db)
	exec("BEGIN; LOCK meshnode.messages IN SHARE MODE")
	txn := put("a", 0, "1", "call")
	txn.Send = send("m", nil).Send
	done := commitAsync(t.Context(), s, txn)
	db.Await(oneWaitsForLock) // the state and the result are written
	db.Query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event_type = 'Lock'")
	wantError(t, <-done, store.ErrUnavailable)
	exec("ROLLBACK")
	commit(t, s, txn)
}

// The client stalls within its Bind message, before Execute, and before Sync.
func testStalledSender(t *testing.T, db *pgtest.Server) {
	other := openWithoutPruner(t, db.URL(), "")
	for _, withheld := range []int64{100, 15, 5} {
		p, key := startProxy(t, db), fmt.Sprint(withheld)
		s := openWithoutPruner(t, p.url, "")
		v := commit(t, s, put(key, 0, "old"))
		p.withhold.Store(withheld)
		done := commitAsync(t.Context(), s, put(key, v, "stalled"))
		testkit.Eventually(t, testTimeout, "the request", func() bool { return p.withhold.Load() == 0 })
		if withheld == 5 {
			db.Await("SELECT count(*) = 1 FROM meshnode.entities WHERE state = 'stalled'")
			v = wantState(t, other, key, "stalled")
		}
		commit(t, other, put(key, v, "other"))
		p.cut()
		wantError(t, <-done, store.ErrUnavailable)
		wantState(t, other, key, "other")
	}
}

func testStalledReceiver(t *testing.T, db *pgtest.Server) {
	p, other := startProxy(t, db), openWithoutPruner(t, db.URL(), "")
	commit(t, other, send("m", make([]byte, 15<<20))) // more than the socket buffers hold
	s := openWithoutPruner(t, p.url, "")
	p.sendOnly.Store(true)
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = s.Claim(t.Context(), store.ClaimRequest{Limit: 1, DefaultKindLimit: 1, Lease: 0}) })
	db.Await("SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'ClientWrite'")
	commit(t, other, store.Txn{Updates: []store.Update{{Target: entity("m"), ID: "m", Seq: 1, From: store.Pending, To: store.Done}}})
	p.cut()
	wg.Wait()
}

func testOneRoundTrip(t *testing.T, db *pgtest.Server) {
	p := startProxy(t, db)
	s := openWithoutPruner(t, p.url, "")
	before := p.requests.Load()
	commit(t, s, put("a", 0, "1", "call"), put("b", 0, "1"), check("c", 0), check("c", 0), send("m", nil))
	wantState(t, s, "a", "1")
	if _, err := s.Claim(t.Context(), store.ClaimRequest{Limit: 10, DefaultKindLimit: 10, Lease: time.Minute}); err != nil {
		t.Fatal(err)
	}
	if n := p.requests.Load() - before; n != 3 {
		t.Errorf("%d requests for 3 calls", n)
	}
}

// A transaction that writes or locks a row gets a transaction id.
func testReadsWriteNothing(t *testing.T, db *pgtest.Server) {
	s := openWithoutPruner(t, db.URL(), "")
	v := commit(t, s, put("a", 0, "1", "call"))
	const nextID = "SELECT pg_snapshot_xmax(pg_current_snapshot())"
	before := db.Query(nextID)
	commit(t, s, check("a", v), check("b", 0))
	wantState(t, s, "a", "1")
	_, err := s.Claim(t.Context(), store.ClaimRequest{Limit: 10, DefaultKindLimit: 10, Lease: time.Minute})
	wantError(t, err, nil)
	wantError(t, s.prune(), nil)
	if after := db.Query(nextID); after != before {
		t.Errorf("the next transaction id went from %s to %s", before, after)
	}
}

func TestCrashKeepsCommitsDespiteAsynchronousDefault(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t, "synchronous_commit = off", "wal_writer_delay = 10s")
	db.Stop()
	s := attach(t, db.URL(), "")
	wantAllFail(t, s, testTimeout, store.ErrUnavailable)
	db.Start()
	wantError(t, s.Init(t.Context()), nil)
	awaitHealthy(t, s)
	for i, stop := range []func(){db.Kill, db.Stop} {
		key := fmt.Sprint(i)
		commit(t, s, put(key, 0, "acknowledged"))
		stop()
		wantAllFail(t, s, testTimeout, store.ErrUnavailable)
		db.Start()
		wantState(t, s, key, "acknowledged")
	}
}

func TestRestoreFromOlderBackup(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t)
	s := open(t, db.URL(), "")
	v := commit(t, s, put("a", 0, "backed up"))
	backup := db.Backup()
	lost := commit(t, s, put("a", v, "lost"))
	lostNew := commit(t, s, put("b", 0, "lost"))
	db.Stop()
	backup.Port = db.Port
	backup.Start()
	awaitHealthy(t, s)

	wantConflict(t, s, put("a", lost, "from a cache"))
	wantConflict(t, s, put("b", lostNew, "from a cache"))
	wantConflict(t, s, check("a", lost))
	if v := commit(t, s, put("a", wantState(t, s, "a", "backed up"), "new")); v <= lost {
		t.Errorf("version %d after the restore, but %d before", v, lost)
	}
	wantConflict(t, s, put("a", lost, "from a cache"))
}

func TestSynchronousFailover(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t, "synchronous_commit = local", "client_min_messages = error")
	standby := db.Standby()
	s := openWithoutPruner(t, fmt.Sprintf("postgres://postgres@127.0.0.1:%d,127.0.0.1:%d/postgres", standby.Port, db.Port), "")
	old := openWithoutPruner(t, db.URL(), "")
	v := commit(t, s, put("a", 0, "replicated"))
	wantAllFail(t, attach(t, standby.URL(), ""), testTimeout, store.ErrReadOnly)
	standby.Await("SELECT to_regclass('meshnode.entities') IS NOT NULL")
	conn := standby.Connect() // skips requirePrimary, as a pooler's connection may
	_, err := conn.Exec(t.Context(), "SELECT meshnode.begin_call(1)")
	_ = conn.Close(t.Context())
	wantError(t, classify(err), store.ErrReadOnly)

	// Canceling the wait makes the commit visible on the primary alone.
	standby.Stop()
	done := commitAsync(t.Context(), s, put("a", v, "unreplicated"))
	db.Await(oneWaitsForStandby)
	db.Query("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	wantError(t, <-done, store.ErrUnavailable)
	db.Await("SELECT state = 'unreplicated' FROM meshnode.entities")
	wantAllFail(t, s, shortTimeout, store.ErrUnavailable)

	db.Kill()
	standby.Start()
	standby.Promote()
	standby.Set("synchronous_standby_names", "")
	awaitHealthy(t, s)
	commit(t, s, put("a", wantState(t, s, "a", "replicated"), "after the failover"))

	db.Start() // it still acts as a primary
	wantAllFail(t, old, shortTimeout, store.ErrUnavailable)
}
