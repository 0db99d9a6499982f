//go:build process

package postgres

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func info(t *testing.T, s *Store) store.Info {
	t.Helper()
	info, err := s.Info(within(t, testTimeout))
	wantError(t, err, nil)
	return info
}

// skewServer makes the server's clock jump, so that it is ahead by skew.
func skewServer(db *pgtest.Server, skew time.Duration) {
	db.Query(fmt.Sprintf(`CREATE OR REPLACE FUNCTION meshnode.server_time() RETURNS bigint LANGUAGE sql
		AS 'SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint + %d'`, skew.Microseconds()))
}

func testClockJumps(t *testing.T, db *pgtest.Server) {
	a, b := open(t, db.URL(), ""), open(t, db.URL(), "")
	began := time.Now()
	start := info(t, a).Now
	info(t, b)
	txn, later := put("a", 0, "1", "call"), send("m", nil)
	later.Send[0].Delay = time.Minute
	txn.Changes[0].Version = commit(t, a, txn, later)
	for _, skew := range []time.Duration{24 * time.Hour, 0, -10 * 365 * 24 * time.Hour, 0, 2 * time.Minute, -5 * time.Second} {
		skewServer(db, skew)
		claims, err := a.Claim(t.Context(), store.ClaimRequest{Limit: 1, DefaultKindLimit: 1, Lease: time.Second})
		wantError(t, cmp.Or(err, b.prune()), nil)
		wantConflict(t, b, txn) // the result is still there
		ahead := claims.Now.Sub(start) - time.Since(began)
		if len(claims.Messages) > 0 || ahead > time.Second || claims.Now.Before(start) {
			t.Fatalf("with a skew of %v, store time is off by %v, and has made %d messages due", skew, ahead, len(claims.Messages))
		}
		testkit.TargetAtMost(t, "the lag of store time", -ahead, 3*time.Second)
	}
}

func testClockAfterDowntime(t *testing.T, db *pgtest.Server) {
	s := open(t, db.URL(), "")
	before := info(t, s)
	s.Close()
	skewServer(db, time.Hour)
	s = attach(t, db.URL(), "")
	if after := info(t, s); !after.Resumed || after.ID != before.ID || after.Now.Sub(before.Now).Abs() > testTimeout {
		t.Fatalf("before: %+v; after: %+v", before, after)
	}
	wantError(t, s.Advance(t.Context(), before.Now.Add(time.Hour)), nil)
	if after := info(t, attach(t, db.URL(), "")); after.Resumed || after.Now.Sub(before.Now) < time.Hour {
		t.Errorf("after Advance: %+v", after)
	}
}

// A dump keeps the rows, but creates the tables anew.
func testRestoredDumpIsAnotherStore(t *testing.T, db *pgtest.Server) {
	original, restored := open(t, db.URL(), ""), open(t, db.URL(), "restored")
	db.Query("UPDATE restored.store SET id = (SELECT id FROM meshnode.store)")
	if info(t, original).ID == info(t, restored).ID {
		t.Error("both have the same id")
	}
	db.Query("UPDATE meshnode.store SET id = id + 1, confirmed = confirmed - 10000000")
	_, err := original.Load(t.Context(), []store.Read{{Type: store.ReadMessage, ID: "m"}})
	wantError(t, err, store.ErrUnavailable)
	if stale := db.Query("SELECT (meshnode.server_time() + correction - confirmed > 5000000)::text FROM meshnode.store"); stale != "true" {
		t.Error("the node has confirmed the time of the other store")
	}
}
