//go:build process

package postgres

import (
	"fmt"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/pgtest"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/storetest"
)

func conform(t *testing.T, url string) {
	schemas := 0
	storetest.Run(t, func(t *testing.T) store.Store {
		schemas++
		return open(t, url, fmt.Sprint("test-", schemas))
	})
}

func TestConformance(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t)
	conform(t, db.URL())
	db.Await("SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'meshnode'")
	if n := db.Query("SELECT sum(deadlocks) FROM pg_stat_database"); n != "0" {
		t.Errorf("%s deadlocks", n)
	}
}

func TestConformanceBehindPgBouncerWithUnusualDefaults(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t, "default_transaction_isolation = 'repeatable read'", "search_path = ''", "standard_conforming_strings = off")
	conform(t, db.Bouncer())
}
