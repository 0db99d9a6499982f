//go:build process

package mongodb

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/store"
)

// writeAsFirstFormat leaves the messages as release 0.2 writes them.
func writeAsFirstFormat(t *testing.T, s *Store) {
	_, err := s.records.UpdateMany(t.Context(), bson.M{"t": typeMessage}, bson.M{"$unset": bson.M{"m.kind": ""}})
	wantError(t, err, nil)
}

// createFirstFormat returns a store of release 0.2. The kind "busy" has a backlog, which is older than the one
// deliverable message of the kind "quiet\x00\xff". That one blocks another.
func (d deployment) createFirstFormat(t *testing.T) *Store {
	s := d.create(t, newStore)
	var txn store.Txn
	for i := range maxIDs + 10 {
		target := store.EntityID{Kind: "busy", Key: fmt.Sprint(i % 10)}
		txn.Send = append(txn.Send, store.Message{ID: fmt.Sprint(i), Target: target, Method: "M", Due: time.Unix(1, 0)})
	}
	for _, id := range []string{"first", "second"} {
		txn.Send = append(txn.Send, store.Message{ID: id, Target: store.EntityID{Kind: "quiet\x00\xff"}, Method: "M", Ordered: true})
	}
	commit(t, s, txn)
	writeAsFirstFormat(t, s)
	wantError(t, s.records.Indexes().DropOne(t.Context(), byKind), nil)
	_, err := s.meta.UpdateByID(t.Context(), metaID, bson.M{"$set": bson.M{"format": int64(formatFirst)}})
	wantError(t, err, nil)
	return attach(t, newStore, d.url, s.db.Name())
}

func storedFormat(t *testing.T, s *Store) int64 {
	_, meta, err := s.identify(t.Context())
	wantError(t, err, nil)
	return meta.Format
}

func claimOne(t *testing.T, s *Store, busyLimit int) []store.Message {
	r := store.ClaimRequest{Limit: 1, Lease: time.Hour, KindLimits: map[string]int{"busy": busyLimit}, DefaultKindLimit: 1}
	claims, err := s.Claim(t.Context(), r)
	wantError(t, err, nil)
	return claims.Messages
}

// wantUpgraded delivers the messages of createFirstFormat that are behind the backlog.
func wantUpgraded(t *testing.T, s *Store) {
	t.Helper()
	b, err := s.Backlog(t.Context())
	wantError(t, err, nil)
	if len(b.Kinds) != 2 || b.Kinds[0].Due+1 != b.Due || storedFormat(t, s) != format {
		t.Fatalf("format %d, backlog %+v", storedFormat(t, s), b)
	}
	for _, id := range []string{"first", "second"} {
		claimed := claimOne(t, s, 0)
		if len(claimed) != 1 || claimed[0].ID != id {
			t.Fatalf("claimed %+v; want %s", claimed, id)
		}
		m := claimed[0]
		commit(t, s, store.Txn{Updates: []store.Update{{Target: m.Target, ID: id, Seq: m.Seq, From: store.Pending, To: store.Done}}})
	}
}

func (d deployment) testUpgradeFromFirstFormat(t *testing.T) {
	t.Run("SeveralNodesAtOnce", func(t *testing.T) {
		nodes := []*Store{d.createFirstFormat(t)}
		wantError(t, nodes[0].upgrade(t.Context()), nil)
		if _, err := nodes[0].Backlog(t.Context()); err != nil || storedFormat(t, nodes[0]) != formatFirst {
			t.Fatalf("a process that only reads has failed, or has upgraded the store: %v", err)
		}
		for _, url := range slices.Repeat([]string{d.url, d.otherURL}, 2) {
			nodes = append(nodes, attach(t, newStore, url, nodes[0].db.Name()))
		}
		for _, s := range nodes {
			if len(claimOne(t, s, 1)) != 1 {
				t.Error("no message is delivered before the upgrade")
			}
		}
		var wg sync.WaitGroup
		for _, s := range nodes {
			wg.Go(func() {
				if err := s.upgrade(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		wantUpgraded(t, nodes[1])
	})

	t.Run("CrashAfterTheIndex", func(t *testing.T) {
		crashed := d.createFirstFormat(t)
		wantError(t, crashed.Ping(t.Context()), nil)
		wantError(t, crashed.createKindIndex(t.Context()), nil)
		s := attach(t, Open, d.url, crashed.db.Name())
		claimOne(t, s, 0)
		testkit.Eventually(t, testkit.Timeout, "the upgrade", func() bool {
			missing, err := s.records.CountDocuments(t.Context(), bson.M{"m.class": unblocked(), "m.kind": nil})
			return err == nil && missing == 0
		})
		wantUpgraded(t, s)
	})

	t.Run("OldNodeWritesAfterTheUpgrade", func(t *testing.T) {
		s := d.createFirstFormat(t)
		claimOne(t, s, 0)
		wantError(t, s.upgrade(t.Context()), nil)
		writeAsFirstFormat(t, s)
		wantError(t, s.upgrade(t.Context()), nil)
		wantUpgraded(t, s)
	})
}
