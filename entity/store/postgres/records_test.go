//go:build process

package postgres

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
)

func change(key string, version store.Version, op store.Op) store.Txn {
	return store.Txn{Changes: []store.Change{{Entity: entity(key), Version: version, Op: op}}}
}

func rowKey(i int) string { return fmt.Sprintf("%08d", i) }

func withRows(txn store.Txn, from, to int) store.Txn {
	for i := from; i < to; i++ {
		txn.Changes[0].Rows = append(txn.Changes[0].Rows, store.Row{Key: rowKey(i), Value: []byte("row")})
	}
	return txn
}

func withEntry(txn store.Txn, value string) store.Txn {
	txn.Changes[0].Indexes = []store.IndexEntry{{Index: "i", Value: value}}
	return txn
}

// withResult adds a result that expires soon enough for the log.
func withResult(txn store.Txn, call string) store.Txn {
	c := &txn.Changes[0]
	c.Results = append(c.Results, store.Result{Call: call, Value: []byte("reply"), Expires: time.Now().Add(100 * time.Second)})
	return txn
}

func wantQuery(t *testing.T, db *pgtest.Server, sql, want string) {
	t.Helper()
	if got := db.Query(sql); got != want {
		t.Errorf("%s: got %s; want %s", sql, got, want)
	}
}

func exported(t *testing.T, s *Store) (n int) {
	wantError(t, s.Export(t.Context(), store.ExportQuery{}, func(store.Item) error { n++; return nil }), nil)
	return n
}

// RECLAIM_ROWS sets the number of rows.
func testReclaimResumes(t *testing.T, db *pgtest.Server) {
	count, _ := strconv.Atoi(os.Getenv("RECLAIM_ROWS"))
	count = cmp.Or(count, 3*pruneRows)
	s := openWithoutPruner(t, db.URL()+measured, "")
	v := commit(t, s, put("a", 0, "1"))
	for i := 0; i < count; i += 10_000 {
		v = commit(t, s, withRows(change("a", v, store.Patch), i, min(i+10_000, count)))
	}
	const counts = "SELECT (count(*), (SELECT count(*) FROM meshnode.garbage)) FROM meshnode.rows"
	trim := change("a", v, store.Patch)
	trim.Changes[0].Discard = []store.Range{{To: rowKey(1)}}
	v = commit(t, s, trim)
	wantQuery(t, db, counts, fmt.Sprintf("(%d,0)", count-1))
	measure(t, s, "a deletion", 1, cost{buffers: 200, tuples: 20, wal: 20_000}, func(int) { commit(t, s, change("a", v, store.Delete)) })
	commit(t, s, withRows(put("a", 0, "2"), count-2, count))

	// The session dies in the middle of the step that passes half of the rows.
	db.Query(`CREATE FUNCTION meshnode.die() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(9); END';
		CREATE TRIGGER die BEFORE UPDATE ON meshnode.garbage FOR EACH ROW WHEN (new.low > '` + rowKey(count/2) + `') EXECUTE FUNCTION meshnode.die()`)
	wantError(t, s.prune(), store.ErrUnavailable)
	wantQuery(t, db, fmt.Sprintf(`SELECT low > '%s' AND low = (SELECT key FROM meshnode.rows ORDER BY incarnation, key LIMIT 1)
		FROM meshnode.garbage`, rowKey(count/2-pruneRows)), "t")
	if n := exported(t, s); n != 3 {
		t.Errorf("%d records; want the new entity and its two rows", n)
	}
	db.Query("DROP FUNCTION meshnode.die CASCADE")
	wantError(t, openWithoutPruner(t, db.URL(), "").prune(), nil)
	wantQuery(t, db, counts, "(2,0)")
}

func testLoggedResults(t *testing.T, db *pgtest.Server) {
	s := openWithoutPruner(t, db.URL(), "")
	v := commit(t, s, put("a", 0, "1"))
	v = commit(t, s, withResult(put("a", v, "1"), "plumless"))
	v = commit(t, s, withResult(put("a", v, "1"), "buckeroo")) // has the same hash
	for i := range 43 {
		txn := change("a", v, store.Patch)
		for j := range logResults {
			txn = withResult(txn, fmt.Sprint(i, j))
		}
		v = commit(t, s, txn)
	}
	wantQuery(t, db, "SELECT count(*) FROM meshnode.results", "3") // no room for their receipts
	for range 2 {
		for _, call := range []string{"plumless", "buckeroo", "41 2", "42 0"} {
			wantConflict(t, s, withResult(check("a", v), call))
			values, err := s.Load(t.Context(), []store.Read{{Type: store.ReadResult, Entity: entity("a"), ID: call}})
			if err != nil || values[0].Result == nil || string(values[0].Result.Value) != "reply" {
				t.Errorf("%s: got %+v, %v", call, values, err)
			}
		}
		if n, want := exported(t, s), 3+43*logResults; n != want {
			t.Errorf("%d records; want %d", n, want)
		}
		v = commit(t, s, put("a", commit(t, s, change("a", v, store.Delete)), "again"))
	}
}

func testShortcutDeclines(t *testing.T, db *pgtest.Server) {
	s := openWithoutPruner(t, db.URL(), "")
	v := commit(t, s, put("a", 0, "1", "in the table"), put("b", 0, "1"))
	calls := func(key string, ids ...string) store.Txn {
		txn := put(key, v, ids[0])
		for _, id := range ids {
			txn = withResult(txn, id)
		}
		return txn
	}
	try := func(txns ...store.Txn) store.Version {
		s.skipPuts.Store(0)
		outcomes := make([]store.Outcome, 2)
		_, err := s.commitPuts(within(t, testTimeout), txns, []int{0, 1}[:len(txns)], outcomes)
		wantError(t, err, nil)
		return outcomes[0].Version
	}
	stale := calls("a", "new")
	v = try(calls("a", "x", "y", "z"), calls("b", "x"))
	expired := calls("a", "new", "expired")
	expired.Changes[0].Results[1].Expires = time.Now().Add(-time.Minute)
	for i, txn := range []store.Txn{
		stale, expired, calls("a", "z"), calls("a", "new", "x"), calls("a", "new", "newer", "y"), calls("a", "in the table"),
		calls("absent", "new"), withEntry(calls("a", "new"), "x"), put("a", v, "1", "lasts for an hour"),
	} {
		if try(calls("b", "new"), txn) != 0 || wantState(t, s, "b", "x") != v {
			t.Fatalf("it applied transaction %d, or its neighbor", i)
		}
	}
	// A participant has no result of its own, and keeps its receipts.
	transfer := calls("a", "transfer")
	transfer.Changes = append(transfer.Changes, put("b", v-1, "credited").Changes...)
	if try(transfer) != 0 {
		t.Fatal("it wrote a stale participant")
	}
	transfer.Changes[1].Version = v
	if v = try(transfer); wantState(t, s, "b", "credited") != v || try(calls("b", "x")) != 0 {
		t.Fatal("the participant has another version, or has lost a receipt")
	}
	session(t, db)("BEGIN; SELECT FROM meshnode.entities WHERE key = 'a' FOR UPDATE")
	if try(calls("a", "new"), calls("b", "new")) != 0 {
		t.Error("it wrote a locked entity")
	}
}

// A call arrives every 10 s, and its result lasts for 115 s or, every other time, for 45 s.
func testReceiptsLastAsLongAsTheirResults(t *testing.T, db *pgtest.Server) {
	s, exec := openWithoutPruner(t, db.URL(), ""), session(t, db)
	v, now := commit(t, s, put("a", 0, "1")), time.Now()
	call := func(i int) store.Txn {
		txn := put("a", v, "1", fmt.Sprint(i))
		txn.Changes[0].Results[0].Expires = now.Add(time.Duration(115-i%2*70) * time.Second)
		return txn
	}
	advance := func(d time.Duration) {
		now = now.Add(d)
		exec(fmt.Sprint("UPDATE meshnode.prune_horizon SET expires = ", now.UnixMicro()))
		wantError(t, s.prune(), nil)
	}
	advance(time.Hour)
	for i := range 30 {
		if v = commit(t, s, call(i)); i >= 11 && i%2 == 1 {
			wantConflict(t, s, call(i-11))
		}
		advance(10 * time.Second)
	}
	const counts = "SELECT (length(receipts) / 12, (SELECT count(*) FROM meshnode.result_log)) FROM meshnode.entities"
	wantQuery(t, db, counts, "(14,7)")
	advance(time.Hour)
	commit(t, s, call(29))
	wantQuery(t, db, counts, "(1,1)")
}
