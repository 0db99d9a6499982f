//go:build process

package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/storetest"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// polling commits as a node does: with NoWait, and again while a transaction is busy.
type polling struct{ *Store }

func (p polling) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	txns = slices.Clone(txns)
	for i := range txns {
		txns[i].NoWait = true
	}
	outcomes, err := p.Store.Commit(ctx, txns)
	for i := range outcomes {
		for errors.Is(outcomes[i].Err, store.ErrBusy) {
			pause.Sleep(ctx, time.Millisecond)
			again, err := p.Store.Commit(ctx, txns[i:i+1])
			if err != nil {
				return nil, err
			}
			outcomes[i] = again[0]
		}
	}
	return outcomes, err
}

func conform(t *testing.T, url string, noWait bool) {
	schemas := 0
	storetest.Run(t, func(t *testing.T) store.Store {
		schemas++
		s := open(t, url, fmt.Sprint("test-", schemas))
		if noWait {
			return polling{s}
		}
		return s
	})
}

func TestConformance(t *testing.T) {
	t.Parallel()
	db := pgtest.Start(t)
	conform(t, db.URL(), testkit.Size(true, false)) // The long form polls behind PgBouncer.
	db.Await("SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'meshnode'")
	if n := db.Query("SELECT sum(deadlocks) FROM pg_stat_database"); n != "0" {
		t.Errorf("%s deadlocks", n)
	}
}
