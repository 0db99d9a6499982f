//go:build process && long

package postgres

import (
	"fmt"
	"path"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/entity/internal/checks/outagetest"
	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
)

func TestGoodputReturnsAfterOutage(t *testing.T) {
	db := pgtest.Start(t)
	direct := fmt.Sprintf("127.0.0.1:%d", db.Port)
	outagetest.RunDatabase(t, outagetest.Database{
		Addr: direct,
		Open: func(t *testing.T, addr string) store.Store {
			return open(t, strings.Replace(db.URL(), direct, addr, 1), strings.ToLower(path.Base(t.Name())))
		},
		Freeze: db.Freeze,
		Stop:   db.Stop,
		Start:  db.Start,
	})
}

func TestConformanceBehindPgBouncerWithUnusualDefaults(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t, "default_transaction_isolation = 'repeatable read'", "search_path = ''", "standard_conforming_strings = off")
	conform(t, db.Bouncer(), true)
}
