//go:build process

package mongodb

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/meshnode/meshnode/entity/internal/checks/mongotest"
	"github.com/meshnode/meshnode/entity/store"
)

// command runs a command that is given as alternating names and values.
func command(t *testing.T, db *mongo.Database, pairs ...any) bson.Raw {
	t.Helper()
	var d bson.D
	for i := 0; i < len(pairs); i += 2 {
		d = append(d, bson.E{Key: pairs[i].(string), Value: pairs[i+1]})
	}
	reply, err := db.RunCommand(t.Context(), d).Raw()
	wantError(t, err, nil)
	return reply
}

func (d deployment) onShards(t *testing.T, pairs ...any) {
	t.Helper()
	for _, shard := range d.shards {
		command(t, shard.Client.Database("admin"), pairs...)
	}
}

func TestUnsafeServersAreRefused(t *testing.T) {
	refused := func(url, reason string) {
		t.Helper()
		s := attach(t, newStore, url, "")
		for _, err := range []error{s.Init(t.Context()), s.Ping(t.Context())} {
			if !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), reason) {
				t.Errorf("got error %v; want ErrUnsupported with %q", err, reason)
			}
		}
	}
	refused(mongotest.Standalone(t).URL(), "standalone")

	set := mongotest.ReplicaSet(t, 1)
	admin, self := set.Client.Database("admin"), bson.M{"_id": 0, "host": set.Members[0].Addr}
	command(t, admin, "setDefaultRWConcern", 1, "defaultWriteConcern", bson.M{"w": 1})
	config := bson.M{"_id": set.Name, "version": 9, "members": bson.A{self}, "writeConcernMajorityJournalDefault": false}
	command(t, admin, "replSetReconfig", config, "force", true)
	refused(set.URL(), "writeConcernMajorityJournalDefault")
	config["members"] = bson.A{self, bson.M{"_id": 1, "host": "127.0.0.1:1", "arbiterOnly": true}}
	command(t, admin, "replSetReconfig", config, "force", true)
	refused(set.URL()+"?directConnection=true", "arbiter")
}

func (d deployment) testMissingAndReplacedStore(t *testing.T) {
	ctx, old := t.Context(), d.create(t, newStore)
	version := commit(t, old, put("a", 0)).Version
	wantError(t, old.Init(ctx), nil) // changes nothing
	commit(t, old, put("a", version))
	unusable := func(s *Store, want error) {
		t.Helper()
		_, err := s.Commit(ctx, []store.Txn{put("b", 0)})
		wantError(t, err, store.ErrUnavailable)
		wantError(t, err, want)
		_, err = s.Load(ctx, []store.Read{{Entity: entity("a")}})
		wantError(t, err, want)
	}
	wantError(t, old.db.Drop(ctx), nil)
	fresh := attach(t, newStore, d.otherURL, old.db.Name())
	unusable(old, store.ErrUnavailable)
	unusable(fresh, store.ErrNotInitialized)
	if names, err := fresh.db.ListCollectionNames(ctx, bson.M{}); err != nil || len(names) > 0 {
		t.Fatalf("the calls have created %v; error %v", names, err)
	}
	wantError(t, fresh.Init(ctx), nil)
	unusable(old, errReplaced)
	wantError(t, old.Ping(ctx), errReplaced)
	commit(t, fresh, put("b", 0))
	if info, _ := old.Info(ctx); info.ID != fresh.identity.Load().id {
		t.Errorf("Info does not reveal the new store: %+v", info)
	}
	_, err := fresh.meta.UpdateByID(ctx, metaID, bson.M{"$inc": bson.M{"format": 1}})
	wantError(t, err, nil)
	wantError(t, fresh.Ping(ctx), ErrUnsupported)
	for _, s := range []*Store{fresh, attach(t, newStore, d.url, old.db.Name())} {
		_, err = s.Info(ctx)
		wantError(t, err, store.ErrIncompatible)
	}
}

func (d deployment) testWrongPassword(t *testing.T) {
	db := d.create(t, newStore).db
	command(t, db, "createUser", "user", "pwd", "secret-1", "roles", bson.A{"readWrite"})
	for password, valid := range map[string]bool{"": false, "secret-1": true, "secret-2": false} {
		s, err := newStore(t.Context(), Config{URL: strings.Replace(d.url, "//", "//user:secret-3@", 1) + db.Name(), Password: password})
		wantError(t, err, nil)
		if err := s.Ping(t.Context()); (err == nil) != valid || err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("password %q: %v", password, err)
		}
		s.Close()
	}
}

// The reader has no background work, which would tell its router the time of the commits.
func (d deployment) testReadsThroughAnotherRouter(t *testing.T) {
	ctx, writer := t.Context(), d.create(t, newStore)
	reader := attach(t, newStore, d.otherURL, writer.db.Name())
	for i := range 32 {
		want := commit(t, writer, put(i, 0), put(-1-i, 0)).Version
		var got []store.Record
		var err error
		switch i % 4 {
		case 0, 1:
			values, err := reader.Load(ctx, []store.Read{{Entity: entity(i)}, {Entity: entity(0)}}[:1+i%4])
			wantError(t, err, nil)
			got = append(got, values[0].Record)
		case 2:
			got, err = reader.Scan(ctx, store.ScanQuery{Kind: "kind", Prefix: entity(i).Key, Limit: 1})
		default:
			err = reader.Export(ctx, store.ExportQuery{}, func(item store.Item) error {
				if item.Entity == entity(i) {
					got = append(got, *item.Record)
				}
				return nil
			})
		}
		if err != nil || len(got) != 1 || got[0].Version != want {
			t.Fatalf("read %d returned %v and error %v; want version %d", i, got, err, want)
		}
	}
}

func (d deployment) testAbandonedTransaction(t *testing.T) {
	d.onShards(t, "setParameter", 1, "transactionLifetimeLimitSeconds", 3600)
	const locked = 5
	begin := func(s *Store) *mongo.Session {
		session, err := s.client.StartSession()
		wantError(t, err, nil)
		wantError(t, session.StartTransaction(), nil)
		wantError(t, s.commitBatch(mongo.NewSessionContext(t.Context(), session), []request{{new(put(locked, 0)), new(store.Outcome)}}), nil)
		return session
	}
	other, frozen := d.create(t, newStore), d.create(t, newStore)
	bystander, session := begin(other), begin(frozen) // another application's transaction is idle for even longer

	txns := make([]store.Txn, 16)
	for i := range txns {
		txns[i] = put(i, 0)
		txns[i].NoWait = true
	}
	outcomes, err := attach(t, newStore, d.otherURL, frozen.db.Name()).Commit(t.Context(), txns)
	wantError(t, err, nil)
	for i, o := range outcomes {
		wantError(t, o.Err, map[int]error{locked: store.ErrBusy}[i])
	}
	commit(t, attach(t, Open, d.otherURL, frozen.db.Name()), put(locked, 0))
	if session.CommitTransaction(t.Context()) == nil {
		t.Error("the abandoned transaction has committed too")
	}
	wantError(t, bystander.CommitTransaction(t.Context()), nil)
}

// Resharding stops the running nodes, and restarted ones continue with the same data.
func (d deployment) testResharding(t *testing.T) {
	old := d.create(t, newStore)
	version := commit(t, old, put("a", 0), put("b", 0), put("c", 0)).Version
	command(t, old.admin, "reshardCollection", old.db.Name()+".records", "key", bson.M{"_id.e": "hashed"},
		"forceRedistribution", true, "numInitialChunks", 1, "demoMode", true) // which skips a wait of five minutes
	_, err := old.Commit(t.Context(), []store.Txn{put("a", version)})
	wantError(t, err, errReplaced)
	restarted := attach(t, newStore, d.otherURL, old.db.Name())
	commit(t, restarted, put("a", version))
	if page, err := restarted.Scan(t.Context(), store.ScanQuery{Kind: "kind", Limit: 9}); len(page) != 3 {
		t.Errorf("got %v and error %v; want 3 entities", page, err)
	}
}

// A rerun would report a conflict for a transaction that was applied.
func (d deployment) testUnknownCommitResult(t *testing.T) {
	s := d.create(t, newStore)
	command(t, s.admin, "configureFailPoint", "failCommand", "mode", bson.M{"times": 1}, "data", bson.M{
		"failCommands": bson.A{"commitTransaction"}, "writeConcernError": bson.M{"code": 64, "errmsg": "no majority"},
	})
	_, err := s.Commit(t.Context(), []store.Txn{put("a", 0)})
	wantError(t, err, store.ErrUnavailable)
}

// To a node, a change of the correction looks like a jump of the server's clock.
func (d deployment) testClockJump(t *testing.T) {
	s := d.create(t, newStore)
	for _, jump := range []time.Duration{24 * time.Hour, -24 * time.Hour} {
		_, err := s.meta.UpdateByID(t.Context(), metaID, bson.M{"$inc": bson.M{"correction": jump.Microseconds()}})
		wantError(t, err, nil)
		for _, node := range []*Store{s, attach(t, newStore, d.otherURL, s.db.Name())} {
			if info, err := node.Info(t.Context()); err != nil || time.Since(info.Now).Abs() > time.Hour {
				t.Errorf("after a jump of %v: %+v, %v", jump, info, err)
			}
		}
	}
}

func (d deployment) testExportPastSnapshotWindow(t *testing.T) {
	s := d.create(t, newStore)
	version := commit(t, s, put("a", 0)).Version
	defer d.onShards(t, "setParameter", 1, "minSnapshotHistoryWindowInSeconds", 300)
	err := s.Export(t.Context(), store.ExportQuery{}, func(store.Item) error {
		// Write until even a later snapshot is gone.
		_ = s.snapshot(t.Context(), nil, func(later context.Context) (err error) {
			d.onShards(t, "setParameter", 1, "minSnapshotHistoryWindowInSeconds", 0)
			for err == nil {
				version = commit(t, s, put("a", version)).Version
				_, err = s.fetch(later, []docID{headID(entity("a"))})
			}
			return err
		})
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "minSnapshotHistoryWindowInSeconds") {
		t.Errorf("got error %v; want one that names the setting", err)
	}
}

// A large commit, as of a restore, is idle on one shard for as long as another works on it.
func (d deployment) testSlowShard(t *testing.T) {
	ctx, s := t.Context(), d.create(t, newStore)
	var first, second []request
	for i := range 16 {
		first = append(first, request{new(put(i, 0)), new(store.Outcome)})
		second = append(second, request{new(put(-1-i, 0)), new(store.Outcome)})
	}
	_, err := s.commitUnlocked(ctx, first, false) // lets the shards learn their chunks
	wantError(t, err, nil)
	slow, done := d.shards[0].Client.Database("admin"), make(chan error, 1)
	command(t, slow, "configureFailPoint", "hangDuringBatchInsert", "mode", "alwaysOn", "data", bson.M{"nss": s.db.Name() + ".records"})
	go func() {
		_, err := s.attempt(ctx, func(ctx context.Context) error { return s.commitBatch(ctx, second) })
		done <- err
	}()
	for idle := []bson.RawValue(nil); len(idle) == 0 && len(done) == 0 && backOff(ctx, maxAttempts); {
		idle, _ = command(t, d.shards[1].Client.Database("admin"), "currentOp", 1, "appName", appPrefix+s.db.Name(),
			"transaction.timeInactiveMicros", bson.M{"$gt": abandonedAfter.Microseconds()}).Lookup("inprog").Array().Values()
	}
	s.contended.Store(true)
	bounded, cancel := context.WithTimeout(ctx, 20*time.Second) // killing a session waits for its operation
	defer cancel()
	err = s.abortAbandoned(bounded)
	command(t, slow, "configureFailPoint", "hangDuringBatchInsert", "mode", "off")
	wantError(t, errors.Join(err, <-done), nil)
}
