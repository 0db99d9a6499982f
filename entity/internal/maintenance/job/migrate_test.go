package job_test

import (
	"context"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway/entityclient/entityrpc"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// forBothKinds runs a test with a durable kind and with an in-memory one.
func forBothKinds(t *testing.T, first release, test func(t *testing.T, f *fleet, r release)) {
	t.Parallel()
	for name, memory := range map[string]bool{"durable": false, "in memory": true} {
		r := first
		r.memory = memory
		t.Run(name, func(t *testing.T) { runFleet(t, r, func(t *testing.T, f *fleet) { test(t, f, r) }) })
	}
}

func TestMigrationConvertsAllAndListsFailures(t *testing.T) {
	forBothKinds(t, release{schema: 1}, func(t *testing.T, f *fleet, r release) {
		f.populate(1100)
		f.rename(keyOf(7), "fails")
		f.rename(keyOf(8), "panics")
		r.schema = 2
		f.deploy(r, "a")
		if _, err := f.control(entityrpc.MigrateStart); rpc.CodeOf(err) != rpc.FailedPrecondition {
			t.Fatalf("during the deploy: %v; want a refusal", err)
		}

		f.deploy(r, "b")
		outdated := &entityrpc.MigrateRequest{Action: entityrpc.MigrateStart, Target: &entityrpc.Target{Schema: 1}}
		if _, err := entityrpc.Migrate("person").Call(t.Context(), f.front, outdated, rpc.Key("")); rpc.CodeOf(err) != rpc.FailedPrecondition {
			t.Fatalf("with an outdated plan: %v; want a refusal", err)
		}
		m := f.migrate()
		if m.Status != entityrpc.Completed || m.Total != 1100 || m.Visited != 1100 || m.Converted != 1098 || m.Failed != 2 {
			t.Fatalf("got %+v", m)
		}
		if failure := m.Failures[0]; failure.Key != keyOf(7) || !strings.Contains(failure.Error, "no such name") {
			t.Errorf("the failure is %+v", failure)
		}
		f.wantSchemas("[{1 2} {2 1098}]")
	})
}

func TestPreviewOnCanaryWritesNothing(t *testing.T) {
	runFleet(t, release{schema: 1}, func(t *testing.T, f *fleet) {
		f.populate(30)
		f.rename(keyOf(7), "fails")
		f.rename(keyOf(8), "panics")
		next := release{schema: 2, expire: time.Second}
		f.must(f.rollOut(admin.Rollout{Version: next.String()}))
		f.deploy(next, "c")
		time.Sleep(settle)

		before := f.stored()
		m, err := entityrpc.Migrate("person").Call(t.Context(), f.front, &entityrpc.MigrateRequest{Action: entityrpc.MigratePreview}, rpc.Peer("c"))
		f.must(err)
		if m.Converted != 28 || m.Overdue != 28 || m.Failed != 2 || len(m.Samples) != entityrpc.MaxSamples {
			t.Fatalf("got %+v", m)
		}
		var after person
		if err := rpc.Decode(m.Samples[0].After.Data, &after); err != nil || after.Name != "Ann+" {
			t.Errorf("the sample has %+v, %v", after, err)
		}
		time.Sleep(settle)
		if !reflect.DeepEqual(f.stored(), before) {
			t.Error("the preview has changed the entities")
		}
	})
}

// runSlowMigration runs a test while a migration of 800 entities, which takes 18 seconds, is under way.
func runSlowMigration(t *testing.T, test func(t *testing.T, f *fleet, m *entityrpc.Migration)) {
	runFleet(t, release{schema: 1}, func(t *testing.T, f *fleet) {
		f.populate(800)
		f.deploy(release{schema: 2, slow: true}, "a", "b")
		start := &entityrpc.MigrateRequest{Action: entityrpc.MigrateStart, Rate: new(45)}
		m, err := entityrpc.Migrate("person").Call(t.Context(), f.front, start, rpc.Key(""))
		f.must(err)
		testkit.Eventually(t, time.Minute, "progress", func() bool {
			m, _ = f.control(entityrpc.MigrateStatus)
			return m.Visited > 0
		})
		test(t, f, m)
	})
}

// slowScans is a store whose pages take four seconds each.
type slowScans struct{ store.Store }

func (s slowScans) Scan(ctx context.Context, q store.ScanQuery) ([]store.Record, error) {
	pause.Sleep(ctx, 4*time.Second)
	return s.Store.Scan(ctx, q)
}

func TestMigrationHasARemainingTimeHoweverLongItsCountTakes(t *testing.T) {
	runFleet(t, release{schema: 1}, func(t *testing.T, f *fleet) {
		const entities = 2*entityrpc.PageSize + 1
		f.populate(entities)
		f.store = slowScans{f.store}
		f.deploy(release{schema: 2}, "a", "b")
		_, err := f.control(entityrpc.MigrateStart)
		f.must(err)
		testkit.Eventually(t, time.Minute, "the remaining time", func() bool {
			m, err := f.control(entityrpc.MigrateStatus)
			return err == nil && m.Total == entities && m.Remaining > 0
		})
	})
}

// slowCommits is a store whose commits take 100 ms to arrive.
type slowCommits struct{ store.Store }

func (s slowCommits) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	pause.Sleep(ctx, 100*time.Millisecond)
	return s.Store.Commit(ctx, txns)
}

// Some changes arrive while the migration saves its progress.
func TestChangesOfTheRateLoseNoCount(t *testing.T) {
	runFleet(t, release{schema: 1}, func(t *testing.T, f *fleet) {
		f.populate(800)
		f.store = slowCommits{f.store}
		f.deploy(release{schema: 2}, "a", "b")
		for i := range 120 {
			start := &entityrpc.MigrateRequest{Action: entityrpc.MigrateStart, Rate: new(20 + i%2)}
			_, err := entityrpc.Migrate("person").Call(t.Context(), f.front, start, rpc.Key(""))
			f.must(err)
			time.Sleep(time.Duration(i*37%200) * time.Millisecond)
		}
		if m := f.awaitEnd(); m.Converted != 800 {
			t.Errorf("got %+v", m)
		}
	})
}

// lostAnswers applies every commit, but returns an error for the first commit of each key that ends in 7.
type lostAnswers struct {
	store.Store
	lost *sync.Map
}

func (s lostAnswers) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	outcomes, err := s.Store.Commit(ctx, txns)
	for _, txn := range txns {
		for _, c := range txn.Changes {
			if _, again := s.lost.LoadOrStore(c.Entity, true); !again && c.Entity.Kind == "person" && strings.HasSuffix(c.Entity.Key, "7") {
				err = store.ErrUnavailable
			}
		}
	}
	return outcomes, err
}

func TestRepeatedVisitsLoseNoCount(t *testing.T) {
	runFleet(t, release{schema: 1}, func(t *testing.T, f *fleet) {
		f.populate(100)
		f.store = lostAnswers{f.store, new(sync.Map)}
		f.deploy(release{schema: 2}, "a", "b")
		if m := f.migrate(); m.Converted != 100 || m.Failed != 0 {
			t.Errorf("got %+v", m)
		}
		f.wantSchemas("[{2 100}]")
	})
}

func TestMigrationResumesAfterCrash(t *testing.T) {
	runSlowMigration(t, func(t *testing.T, f *fleet, m *entityrpc.Migration) {
		f.Crash(m.Node)
		time.Sleep(time.Minute) // without a client that asks for the status
		f.wantSchemas("[{2 800}]")
		if end := f.awaitEnd(); end.Status != entityrpc.Completed || end.Visited != 800 || end.Failed != 0 {
			t.Errorf("got %+v", end)
		}
	})
}

func (f *fleet) wantEndedEarly(want entityrpc.JobStatus) {
	f.t.Helper()
	time.Sleep(time.Minute)
	if m := f.awaitEnd(); m.Status != want || f.counts().Outstanding.Schema == 0 {
		f.t.Errorf("got %+v and the schemas %s; want %s before the end", m, f.schemas(), want)
	}
}

func TestCancelStopsMigration(t *testing.T) {
	runSlowMigration(t, func(_ *testing.T, f *fleet, _ *entityrpc.Migration) {
		_, err := f.control(entityrpc.MigrateCancel)
		f.must(err)
		f.wantEndedEarly(entityrpc.Stopped)
	})
}

func TestMigrationDoesNotApplyLaterDeploy(t *testing.T) {
	runSlowMigration(t, func(t *testing.T, f *fleet, _ *entityrpc.Migration) {
		f.deploy(release{schema: 2, expire: time.Second}, "c", "a", "b")
		f.wantEndedEarly(entityrpc.Stopped)
		if left := len(f.stored()); left != 800 {
			t.Errorf("%d entities are left", left)
		}
	})
}

func TestRestoreEndsMigration(t *testing.T) {
	runSlowMigration(t, func(_ *testing.T, f *fleet, _ *entityrpc.Migration) {
		file, schemas := f.backUp(), f.schemas()
		f.restore(file)
		f.wantEndedEarly(entityrpc.NoJob)
		f.wantSchemas(schemas)
	})
}
