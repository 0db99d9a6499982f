//go:build process

package mongodb

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/mongotest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/storetest"
)

// deployment is shared by tests that run one at a time, each in its own database.
type deployment struct {
	url, otherURL string // of different routers, if there are any
	shards        []*mongotest.Set
}

func TestReplicaSet(t *testing.T) {
	set := mongotest.ReplicaSet(t, 1)
	deployment{set.URL(), set.URL(), []*mongotest.Set{set}}.run(t)
}

func TestTwoShards(t *testing.T) {
	c := mongotest.Sharded(t, 1, 1)
	d := deployment{c.Routers[0].URL(), c.Routers[1].URL(), c.Shards}
	d.run(t)
	t.Run("BatchNeedsNoTwoPhaseCommit", d.testBatchNeedsNoTwoPhaseCommit)
	t.Run("Resharding", d.testResharding)
	t.Run("SlowShard", d.testSlowShard)
}

func (d deployment) run(t *testing.T) {
	t.Run("Conformance", func(t *testing.T) {
		storetest.Run(t, func(t *testing.T) store.Store {
			s := d.create(t, Open)
			wantError(t, s.refreshChunks(t.Context()), nil)
			return s
		})
	})
	t.Run("MissingAndReplacedStore", d.testMissingAndReplacedStore)
	t.Run("WrongPassword", d.testWrongPassword)
	t.Run("PasswordRotation", d.testPasswordRotation)
	t.Run("ReadsThroughAnotherRouter", d.testReadsThroughAnotherRouter)
	t.Run("AbandonedTransaction", d.testAbandonedTransaction)
	t.Run("UnknownCommitResult", d.testUnknownCommitResult)
	t.Run("ClockJump", d.testClockJump)
	t.Run("Pruning", d.testPruning)
	t.Run("LargeValues", d.testLargeValues)
	t.Run("NoScans", d.testNoScans)
	t.Run("CostOfClaims", d.testCostOfClaims)
	t.Run("NewerDocument", d.testNewerDocument)
	t.Run("UnreadableEntry", d.testUnreadableEntry)
	t.Run("UpgradeFromFirstFormat", d.testUpgradeFromFirstFormat)
	t.Run("ExportPastSnapshotWindow", d.testExportPastSnapshotWindow)
}

// opener is Open, or newStore for a store without background work.
type opener func(context.Context, Config) (*Store, error)

func attach(t *testing.T, open opener, url, database string) *Store {
	t.Helper()
	s, err := open(t.Context(), Config{URL: url, Database: database})
	wantError(t, err, nil)
	t.Cleanup(s.Close)
	return s
}

func (d deployment) create(t *testing.T, open opener) *Store {
	t.Helper()
	s := attach(t, open, d.url, fmt.Sprint("test-", random(1<<60)))
	wantError(t, s.Init(t.Context()), nil)
	wantError(t, s.Ping(t.Context()), nil)
	return s
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v; want %v", got, want)
	}
}

func entity(key any) store.EntityID { return store.EntityID{Kind: "kind", Key: fmt.Sprint(key)} }

func put(key any, version store.Version) store.Txn {
	return store.Txn{Changes: []store.Change{{Entity: entity(key), Version: version, Op: store.Put, State: []byte("state")}}}
}

// commit applies the transactions, and returns the outcome of the first.
func commit(t *testing.T, s *Store, txns ...store.Txn) store.Outcome {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	outcomes, err := s.Commit(ctx, txns)
	wantError(t, err, nil)
	for _, o := range outcomes {
		wantError(t, o.Err, nil)
	}
	return outcomes[0]
}
