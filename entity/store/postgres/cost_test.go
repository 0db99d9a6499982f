//go:build process

package postgres

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/storetest"
	"github.com/meshnode/meshnode/internal/call/callid"
)

// measured is the URL suffix of a store whose work a test counts. Its one connection must be the only one that tracks counts:
// the server's statistics sum all sessions, and a session may report its counts after its client has closed it.
const measured = "&pool_max_conns=1&track_counts=on"

// cost counts the buffers that the store's tables have used, the tuples written to them, and the bytes of WAL.
type cost struct{ buffers, tuples, wal int }

// measure calls f n times, and requires that the average stays within the limit. Open s with measured.
func measure(t *testing.T, s *Store, name string, n int, limit cost, f func(i int)) {
	t.Helper()
	read := func() (c cost) {
		const sum = `SELECT sum(pg_stat_get_blocks_fetched(oid) + pg_stat_get_xact_blocks_fetched(oid))::bigint,
			sum(pg_stat_get_tuples_inserted(oid) + pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_tuples_updated(oid) +
				pg_stat_get_xact_tuples_updated(oid) + pg_stat_get_tuples_deleted(oid) + pg_stat_get_xact_tuples_deleted(oid))::bigint,
			(pg_current_wal_insert_lsn() - '0/0')::bigint
			FROM (SELECT unnest(ARRAY[oid, reltoastrelid]) FROM pg_class WHERE relnamespace = 'meshnode'::regnamespace) c(oid)`
		wantError(t, s.pool.QueryRow(t.Context(), sum).Scan(&c.buffers, &c.tuples, &c.wal), nil)
		return c
	}
	read() // may prune the catalog, which writes WAL
	before := read()
	for i := range n {
		f(i)
	}
	after := read()
	got := cost{(after.buffers - before.buffers) / n, (after.tuples - before.tuples) / n, (after.wal - before.wal) / n}
	if t.Logf("%s: %+v", name, got); got.buffers > limit.buffers || got.tuples > limit.tuples || got.wal > limit.wal || got.buffers == 0 {
		t.Errorf("want at most %+v, and some buffers", limit)
	}
}

func testCostOfUpdates(t *testing.T, db *pgtest.Server) {
	s := openWithoutPruner(t, db.URL()+measured, "")
	const size, batches = 40, 10
	versions := make([]store.Version, batches)
	update := func(n int) {
		txns := make([]store.Txn, size)
		for i := range txns {
			txn := put(fmt.Sprint(n%batches, i), versions[n%batches], fmt.Sprintf("%100d", n))
			txns[i] = withEntry(withResult(txn, callid.New(time.Now()).Stored()), "unchanged")
			txns[i].NoWait = true
		}
		versions[n%batches] = commit(t, s, txns...)
	}
	for n := range 5 * batches {
		update(n)
	}
	measure(t, s, "40 updates with results", 5*batches, cost{buffers: 500, tuples: size + 1, wal: 24_000}, update)
}

func testCostBesideLargeState(t *testing.T, db *pgtest.Server) {
	s := openWithoutPruner(t, db.URL()+measured+"&work_mem=1MB&temp_file_limit=0", "")
	state := make([]byte, 2<<20)
	_, _ = rand.Read(state)
	v := commit(t, s, put("a", commit(t, s, put("a", 0, string(state))), string(state)))
	measure(t, s, "an append and two reads", 10, cost{buffers: 50, tuples: 2, wal: 1000}, func(i int) {
		v = commit(t, s, withRows(change("a", v, store.Patch), i, i+1))
		_, err := s.Load(t.Context(), []store.Read{
			{Entity: entity("a"), Known: v},
			{Entity: entity("a"), Type: store.ReadRows, Rows: store.RowQuery{Range: store.Range{To: "z"}, Limit: 5}},
		})
		wantError(t, err, nil)
	})
}

// moveTimer returns a function that commits an entity with a new timer and one of two index values.
func moveTimer(t testing.TB, s *Store) func(int) {
	var v store.Version
	return func(i int) {
		txn := withEntry(put("hot", v, fmt.Sprintf("%100d", i)), fmt.Sprint(i%2))
		txn.Send, txn.NoWait = []store.Message{{ID: "timer", Target: entity("hot"), Method: "M", Timer: "T", Delay: time.Hour}}, true
		v = commit(t, s, txn)
	}
}

const holdSnapshot = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"

func testCostUnderOldSnapshot(t *testing.T, db *pgtest.Server) {
	s := openWithoutPruner(t, db.URL()+measured, "")
	session(t, db)(holdSnapshot)
	move := moveTimer(t, s)
	for range 3 {
		measure(t, s, "a moved timer", 256, cost{buffers: 60, tuples: 5, wal: 1500}, move)
	}
}

// The plans are made for an empty table, and then for each size.
func testCostOfClaims(t *testing.T, db *pgtest.Server) {
	for _, analyze := range []string{"SELECT", "ANALYZE meshnode.messages"} {
		s := openWithoutPruner(t, db.URL()+measured, "")
		db.Query("VACUUM ANALYZE meshnode.messages")
		storetest.RunClaimCost(t, s, func(f func()) int {
			db.Query(analyze)
			before := rowsRead(t, s)
			f()
			return rowsRead(t, s) - before
		})
		db.Query("DROP SCHEMA meshnode CASCADE")
	}
}
