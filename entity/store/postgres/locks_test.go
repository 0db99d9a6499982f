//go:build process

package postgres

import (
	"errors"
	"fmt"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
)

func both(a, b store.Txn) store.Txn { return store.Txn{Changes: append(a.Changes, b.Changes...)} }

// Each transaction checks the entity that the other writes, and cannot commit before both have got as far as they can.
func testWriteSkew(t *testing.T, db *pgtest.Server) {
	s, exec := openWithoutPruner(t, db.URL(), ""), session(t, db)
	for _, exist := range []bool{false, true} {
		a, b, v := fmt.Sprint("a", exist), fmt.Sprint("b", exist), store.Version(0)
		if exist {
			v = commit(t, s, both(put(a, 0, "0"), put(b, 0, "0")))
		}
		exec("BEGIN; LOCK meshnode.results IN SHARE MODE")
		first := commitAsync(t.Context(), s, both(check(a, v), put(b, v, "1", "call")))
		db.Await(oneWaitsForLock)
		second := commitAsync(t.Context(), s, both(check(b, v), put(a, v, "1", "call")))
		db.Await("SELECT count(*) = 2 FROM pg_stat_activity WHERE wait_event_type = 'Lock'")
		commit(t, s, both(check(a, v), check(b, v))) // takes no lock
		exec("ROLLBACK")
		if first, second := <-first, <-second; first != nil || !errors.Is(second, store.ErrConflict) {
			t.Errorf("entities exist: %t; got %v and %v; want a success and a conflict", exist, first, second)
		}
	}
}

// A Reindex moves the tuple of b, and keeps its version, between a commit's snapshot and its lock on b.
func testReindexDuringCommit(t *testing.T, db *pgtest.Server) {
	s, exec := openWithoutPruner(t, db.URL(), ""), session(t, db)
	v := commit(t, s, both(put("a", 0, "1"), put("b", 0, "1")))
	exec(`CREATE OR REPLACE FUNCTION meshnode.can_log(receipts bytea, lifetime bigint) RETURNS boolean LANGUAGE plpgsql STRICT
		AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN true; END'; SELECT pg_advisory_lock(1)`)
	txn := both(put("a", v, "2", "call"), put("b", v, "2"))
	txn.NoWait = true
	done := commitAsync(t.Context(), s, txn)
	db.Await(oneWaitsForLock)
	commit(t, s, withEntry(change("b", v, store.Reindex), "x"))
	exec("SELECT pg_advisory_unlock(1)")
	wantError(t, <-done, nil)
	wantState(t, s, "b", "2")
	wantQuery(t, db, "SELECT count(*) FROM meshnode.index_entries", "0")
}

func testLockDelaysOnlyItsTransaction(t *testing.T, db *pgtest.Server) {
	s, exec := openWithoutPruner(t, db.URL(), ""), session(t, db)
	timer := []store.Message{{ID: "timer", Target: entity("a"), Method: "M", Timer: "T"}}
	write := func(v store.Version) store.Txn {
		txn := withRows(put("a", v, "1"), 0, 1)
		txn.Send = timer
		return txn
	}
	v := commit(t, s, write(0))
	for i, c := range []struct {
		table string
		txn   func(store.Version) store.Txn
	}{
		{"entities", write},
		{"rows", write},
		{"messages", write},
		{"locks", write},
		{"messages", func(v store.Version) store.Txn { return change("a", v, store.Delete) }},
	} {
		exec("BEGIN; SELECT FROM meshnode." + c.table + " FOR UPDATE")
		txns := []store.Txn{c.txn(v), put(fmt.Sprint(i), 0, "1", "call")}
		txns[0].NoWait, txns[1].NoWait = true, true
		outcomes, err := s.Commit(within(t, testTimeout), txns)
		if err != nil || !errors.Is(outcomes[0].Err, store.ErrBusy) || outcomes[1].Err != nil {
			t.Fatalf("with a lock in %s: got %+v, %v", c.table, outcomes, err)
		}
		exec("ROLLBACK")
		v = commit(t, s, txns[0])
	}
}
