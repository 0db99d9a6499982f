//go:build process

package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
)

const resetSequences = "ALTER SEQUENCE meshnode.incarnations RESTART; ALTER SEQUENCE meshnode.message_seq RESTART"

// The connections stay open, as when a pooler switches to a logical replica.
func TestSequencesBehindTheDataDoNoHarm(t *testing.T) {
	db := pgtest.Start(t)
	s := open(t, db.Bouncer(), "")
	commit(t, s, withRows(put("old", 0, "1"), 0, 3), send("m1", nil), send("m2", nil))
	db.Query(resetSequences)
	v := commit(t, s, withRows(put("new", 0, "1"), 0, 3))
	commit(t, s, change("new", v, store.Delete))
	db.Await("SELECT count(*) = 0 FROM meshnode.garbage")
	wantQuery(t, db, "SELECT count(*) FROM meshnode.rows", "3")

	for round := range 10 {
		db.Query(resetSequences)
		var sends []<-chan error
		for i := range 8 {
			sends = append(sends, commitAsync(t.Context(), s, send(fmt.Sprint("n", round, i), nil)))
		}
		for _, done := range sends {
			wantError(t, <-done, nil)
		}
	}
	wantQuery(t, db, "SELECT count(DISTINCT seq) FROM meshnode.messages", "82")

	db.Query("ALTER SEQUENCE meshnode.message_seq RESTART 5000")
	commit(t, s, send("ahead", nil))
	wantQuery(t, db, "SELECT max(seq) >= 5000 FROM meshnode.messages", "t")
	session(t, db)("BEGIN; LOCK meshnode.messages IN ROW EXCLUSIVE MODE") // A needless repair would wait for this.
	s.pool.Reset()
	commit(t, s, send("ordinary", nil))
}

func TestRoleThatCannotRepairASequenceNamesTheRemedy(t *testing.T) {
	db := pgtest.Start(t)
	commit(t, open(t, db.URL(), ""), send("m1", nil))
	db.Query(resetSequences + "; CREATE ROLE app LOGIN PASSWORD '" + pgtest.Password + `'; GRANT USAGE ON SCHEMA meshnode TO app;
		GRANT ALL ON ALL TABLES IN SCHEMA meshnode TO app; GRANT USAGE ON ALL SEQUENCES IN SCHEMA meshnode TO app`)
	s := attach(t, db.URL()+"&user=app", "")
	_, remedy, _ := strings.Cut(fmt.Sprint(<-commitAsync(t.Context(), s, send("m2", nil))), "run: ")
	if remedy, _, _ = strings.Cut(remedy, " ("); remedy == "" {
		t.Fatal("the commit names no remedy")
	}
	db.Query(remedy)
	commit(t, s, send("m2", nil))
}

func TestNewConnectionsReadPasswordFilesAgain(t *testing.T) {
	db := pgtest.Start(t)
	open(t, db.URL(), "")
	db.Query("CREATE ROLE app LOGIN SUPERUSER PASSWORD 'one'")
	file := filepath.Join(t.TempDir(), "password")
	wantError(t, os.WriteFile(file, []byte("one"), 0o600), nil)
	s, err := newStore(t.Context(), Config{URL: db.URL() + "&user=app", PasswordFile: file})
	wantError(t, err, nil)
	defer s.Close()
	rotate := func(inFile, inDatabase string, want error) {
		t.Helper()
		wantError(t, os.WriteFile(file, []byte(inFile+"\n"), 0o600), nil)
		db.Query("ALTER ROLE app PASSWORD '" + inDatabase + "'")
		s.pool.Reset()
		wantError(t, s.Ping(t.Context()), want)
	}
	rotate("", "one", nil)
	rotate("typo", "one", nil)
	rotate("two", "one", nil)
	rotate("two", "two", nil)
	rotate("two", "three", store.ErrUnauthenticated)
	rotate("three", "three", nil)

	pooled, err := newStore(t.Context(), Config{URL: db.Bouncer(), PasswordFile: file})
	wantError(t, err, nil)
	defer pooled.Close()
	wantError(t, pooled.Ping(t.Context()), store.ErrUnauthenticated)

	t.Setenv("PGPASSWORD", "")
	wantError(t, os.WriteFile(file, []byte("*:*:*:app:three"), 0o600), nil)
	s, err = newStore(t.Context(), Config{URL: db.URL() + "&user=app&passfile=" + file})
	wantError(t, err, nil)
	defer s.Close()
	rotate("", "three", nil)
	rotate("*:*:*:app:four", "four", nil)
}
