//go:build process

package mongodb

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/storetest"
)

func wantDocuments(t *testing.T, s *Store, want string) {
	t.Helper()
	docs, err := s.list(t.Context(), query{index: byID, filter: bson.M{}})
	counts := map[string]int{}
	for _, d := range docs {
		counts[d.Type]++
	}
	if err != nil || fmt.Sprint(counts) != want {
		t.Fatalf("documents by type: %v, error %v; want %s", counts, err, want)
	}
}

func (d deployment) testPruning(t *testing.T) {
	s, large := d.create(t, newStore), make([]byte, maxInline+1)
	now := commit(t, s, store.Txn{Send: []store.Message{{ID: "m", Target: entity("queue"), Method: "M", Ordered: true}}}).Now
	txn := put("deleted", 0)
	c := &txn.Changes[0]
	c.State, c.Indexes = large, []store.IndexEntry{{Index: "i", Value: "v"}}
	c.Results = []store.Result{{Call: "short", Value: large, Expires: now.Add(time.Hour)}, {Call: "long", Expires: now.Add(9 * time.Hour)}}
	for i := range pruneStep + 1 {
		c.Rows = append(c.Rows, store.Row{Key: fmt.Sprintf("%04d", i), Value: []byte("v")})
	}
	kept := put("kept", 0)
	kept.Changes[0].Rows, kept.Changes[0].Discard = []store.Row{{Key: "a", Value: large}, {Key: "b", Value: []byte("v")}}, []store.Range{{To: "b"}}
	version := commit(t, s, txn, kept).Version
	commit(t, s, store.Txn{Changes: []store.Change{{Entity: c.Entity, Version: version, Op: store.Delete}}})
	wantError(t, s.Advance(t.Context(), now.Add(2*time.Hour)), nil)

	p := pruner{store: s}
	wantError(t, p.run(t.Context()), nil)
	wantDocuments(t, s, "map[e:3 g:2 m:1 p:2 r:2 w:1003]") // other nodes may not know the new time yet
	p.marks[0].at = time.Now().Add(-2 * pruneDelay)
	wantError(t, p.run(t.Context()), nil)
	if len(d.shards) > 1 { // nor may a node that cannot reach the clock's shard
		if result, err := s.fetch(t.Context(), []docID{idOf(c.Entity, typeResult, "short")}); len(result) != 1 {
			t.Fatalf("the result is gone; error %v", err)
		}
		_, err := s.meta.UpdateByID(t.Context(), metaID, bson.M{"$inc": bson.M{"skip.until": -maxOutageAge.Microseconds()}})
		wantError(t, err, nil)
		wantError(t, s.Ping(t.Context()), nil)
		p.marks = nil
		wantError(t, p.run(t.Context()), nil)
		p.marks[0].at = time.Now().Add(-2 * pruneDelay)
		wantError(t, p.run(t.Context()), nil)
	}
	wantDocuments(t, s, "map[e:2 m:1 r:1 w:1]")
	if again := commit(t, s, put("deleted", 0)).Version; again <= version {
		t.Errorf("version %d follows %d", again, version)
	}
}

func (d deployment) testLargeValues(t *testing.T) {
	s, body, header := d.create(t, newStore), bytes.Repeat([]byte("abc"), partSize/2), bytes.Repeat([]byte("de"), maxInline)
	txn := put("a", 0)
	txn.Changes[0].State, txn.Changes[0].Rows = body, []store.Row{{Key: "row", Value: body}}
	txn.Send = []store.Message{{ID: "m", Target: entity("a"), Method: "M", Body: body, Header: header}}
	txn = put("a", commit(t, s, txn).Version)
	wantDocuments(t, s, "map[e:1 m:1 p:7 w:1]")
	claims, err := s.Claim(t.Context(), store.ClaimRequest{Limit: 1, DefaultKindLimit: 1, Lease: time.Hour})
	wantError(t, err, nil)
	m := claims.Messages[0]
	if !bytes.Equal(m.Body, body) || !bytes.Equal(m.Header, header) {
		t.Error("the message has changed")
	}
	txn.Changes[0].Rows = []store.Row{{Key: "row", Value: header}}
	txn.Updates = []store.Update{{Target: m.Target, ID: m.ID, Seq: m.Seq, From: store.Pending, To: store.Done, Progress: store.Progress{Reply: body}}}
	commit(t, s, txn)
	wantDocuments(t, s, "map[e:1 p:1 w:1]")
}

// examined profiles f, and returns how many keys and documents the shards have examined for it.
func (d deployment) examined(t *testing.T, s *Store, f func() error) (n int) {
	for _, shard := range d.shards {
		command(t, shard.Client.Database(s.db.Name()), "profile", 2)
	}
	wantError(t, f(), nil)
	for _, shard := range d.shards {
		db := shard.Client.Database(s.db.Name())
		command(t, db, "profile", 0)
		var operations []struct {
			Keys int `bson:"keysExamined"`
			Docs int `bson:"docsExamined"`
		}
		cursor, err := db.Collection("system.profile").Find(t.Context(), bson.M{"ns": db.Name() + ".records"})
		wantError(t, err, nil)
		wantError(t, cursor.All(t.Context(), &operations), nil)
		for _, op := range operations {
			n += op.Keys + op.Docs
		}
		wantError(t, db.Collection("system.profile").Drop(t.Context()), nil) // It is capped, so it cannot keep a total.
	}
	return n
}

// fill adds entities with an index entry and a result. For each, the entity 0 gets a row, a timer and an ordered message.
func fill(t *testing.T, s *Store, from, to int) {
	var txns []store.Txn
	values, err := s.Load(t.Context(), []store.Read{{Entity: entity(0)}})
	wantError(t, err, nil)
	hub := put(0, values[0].Record.Version)
	for i := from; i < to; i++ {
		txn, name := put(i, 0), fmt.Sprintf("%04d", i)
		txn.Changes[0].Indexes = []store.IndexEntry{{Index: "index", Value: "value"}}
		txn.Changes[0].Results = []store.Result{{Call: "call", Expires: time.Now().Add(time.Hour)}}
		txn.Send = []store.Message{
			{ID: "t" + name, Target: entity(0), Method: "M", Timer: name, Delay: time.Hour},
			{ID: "o" + name, Target: entity(0), Method: "M", Ordered: true},
		}
		txns, hub.Changes[0].Rows = append(txns, txn), append(hub.Changes[0].Rows, store.Row{Key: name, Value: []byte("v")})
	}
	commit(t, s, append(txns, hub)...)
}

func errorOf[T any](_ T, err error) error { return err }

func (d deployment) testNoScans(t *testing.T) {
	ctx, s, all := t.Context(), d.create(t, newStore), store.Range{To: "z"}
	operations := map[string]func() error{
		"Load": func() error {
			return errorOf(s.Load(ctx, []store.Read{
				{Type: store.ReadResult, Entity: entity(9), ID: "call"},
				{Type: store.ReadMessage, ID: "zzz"},
				{Type: store.ReadRows, Entity: entity(0), Rows: store.RowQuery{Range: all, Reverse: true, Limit: 2}},
			}))
		},
		"Claim and complete": func() error {
			claims, err := s.Claim(ctx, store.ClaimRequest{Limit: 2, DefaultKindLimit: 2, Lease: time.Hour})
			for _, m := range claims.Messages {
				commit(t, s, store.Txn{Updates: []store.Update{{Target: m.Target, ID: m.ID, Seq: m.Seq, From: store.Pending, To: store.Dead}}})
			}
			return err
		},
		"Delete and prune": func() error {
			now := commit(t, s, store.Txn{Changes: []store.Change{{Entity: entity("absent"), Op: store.Delete}}}).Now
			return s.prune(ctx, now.Add(time.Second).UnixMicro())
		},
		"Find": func() error {
			return errorOf(s.Find(ctx, store.FindQuery{Kind: "kind", Index: "index", Range: all, After: &store.Match{Value: "value", Key: "5"}, Limit: 2}))
		},
	}
	for _, without := range []string{"", "index", "new"} {
		operations["Scan without "+without] = func() error {
			return errorOf(s.Scan(ctx, store.ScanQuery{Kind: "kind", From: "5", Without: without, Limit: 2}))
		}
	}
	for i, q := range []store.MessageQuery{{}, {Status: store.Dead}, {Timers: true}, {Target: new(entity(0))}, {Target: new(entity(9)), Timers: true}} {
		q.Limit = 2
		operations[fmt.Sprint("Messages ", i)] = func() error { return errorOf(s.Messages(ctx, q)) }
	}
	small := map[string]int{}
	cost := func(f func() error) int { return d.examined(t, s, f) }
	fill(t, s, 1, 10)
	for name, f := range operations {
		small[name] = cost(f)
	}
	fill(t, s, 10, 1000)
	for name, f := range operations {
		if large := cost(f); large > 2*small[name]+20 {
			t.Errorf("%s examines %d keys and documents among 10 entities, and %d among 1000", name, small[name], large)
		}
	}
	if small["Load"] == 0 {
		t.Error("the profiler has recorded nothing")
	}
}

func (d deployment) testBatchNeedsNoTwoPhaseCommit(t *testing.T) {
	s := d.create(t, newStore)
	twoPhaseCommits := func(from int) int64 {
		count := func() int64 {
			return command(t, s.admin, "serverStatus", 1).Lookup("transactions", "commitTypes", "twoPhaseCommit", "successful").AsInt64()
		}
		var txns []store.Txn
		for i := range 100 {
			txns = append(txns, put(fmt.Sprint("\xff\x00", from+i), 0))
		}
		before := count()
		commit(t, s, txns...)
		return count() - before
	}
	without := twoPhaseCommits(0)
	wantError(t, s.refreshChunks(t.Context()), nil)
	if with := twoPhaseCommits(100); without != 1 || with != 0 {
		t.Errorf("%d two-phase commits without the chunk map, and %d with it; want 1 and 0", without, with)
	}
}

func (d deployment) testCostOfClaims(t *testing.T) {
	s := d.create(t, newStore)
	storetest.RunClaimCost(t, s, func(f func()) int {
		return d.examined(t, s, func() error {
			f()
			return nil
		})
	})
}
